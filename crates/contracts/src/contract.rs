//! An event's contract: its schema, its ordering key and its role in a flow.

mod optional;

use envelope::{DecodeError, Event, EventType, Older, RawMessage};
use schemars::{JsonSchema, generate::SchemaSettings};
use serde_json::{Value, json};

use crate::{Outcome, OutcomeKind};
pub use optional::never_null;

/// An event with a JSON Schema and a role in its flow. [`#[derive(Event)]`](derive@crate::Event) implements it.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no contract",
    note = "add `#[derive(Serialize, Deserialize, JsonSchema, Event)]` and `#[event(domain = \"...\", key = ...)]`"
)]
///
/// # Examples
/// ```
/// # use sagamesh_contracts::Event;
/// # use schemars::JsonSchema;
/// # use serde::{Deserialize, Serialize};
/// #[derive(Serialize, Deserialize, JsonSchema, Event)]
/// #[event(domain = "flights", key = trip, effect(undone_by = FlightReleased))]
/// struct FlightBooked { trip: String }
///
/// #[derive(Serialize, Deserialize, JsonSchema, Event)]
/// #[event(domain = "flights", key = trip, undo)]
/// struct FlightReleased { trip: String }
///
/// let declared = sagamesh_contracts::declare::<FlightBooked>();
/// assert_eq!((declared.publisher, declared.key), ("flights", "trip"));
/// assert_eq!(declared.outcomes, [sagamesh_contracts::Outcome::Effect { undone_by: "flights.flight_released" }]);
/// assert_eq!(declared.schema["properties"]["trip"]["type"], "string");
/// ```
pub trait Contract: Event + JsonSchema {
    /// The field of the body that [`Event::key`] returns.
    const KEY: &'static str;
    /// The event's roles in its flow.
    const OUTCOMES: &'static [Outcome];
    /// The fields of the body that hold personal data.
    const PERSONAL: &'static [&'static str] = &[];
    /// Whether its flow rests at this event until someone outside acts.
    const RESTS: bool = false;
    /// Whether it is expected after its flow has ended, as a refund is.
    const AFTER_END: bool = false;
    /// Whether an operator may publish it.
    const OFFERED: bool = false;

    /// The dual-published older major versions of [`Event::TWINS`], with their schemas.
    fn twins() -> Vec<TwinDeclaration> {
        Vec::new()
    }
}

/// An older major version of an event that is dual-published with it.
#[derive(Debug, Clone)]
pub struct TwinDeclaration {
    /// The major version.
    pub major: u16,
    /// Its schema's revision.
    pub revision: u16,
    /// JSON Schema of its body.
    pub schema: Value,
}

/// Declares a dual-published version, for [`Contract::twins`].
pub fn twin<O: Older<Newer: Contract> + JsonSchema>() -> TwinDeclaration {
    let major = O::MAJOR;
    let revision = O::REVISION;
    TwinDeclaration { major, revision, schema: schema::<O::Newer, O>(major, revision) }
}

/// An event's contract as data, independent of its Rust type. [`declare`] builds it; [`Contract`] has an example.
#[derive(Debug, Clone)]
pub struct EventDeclaration {
    /// Its type.
    pub event_type: EventType,
    /// Its schema's revision, which counts additive changes.
    pub revision: u16,
    /// The service that may publish it.
    pub publisher: &'static str,
    /// The field of the body that is the ordering key.
    pub key: &'static str,
    /// Its roles in its flow.
    pub outcomes: &'static [Outcome],
    /// Older major versions that are upcast.
    pub lifts_from: Vec<u16>,
    /// Older major versions that are dual-published, the oldest first.
    pub twins: Vec<TwinDeclaration>,
    /// JSON Schema of the body, as a consumer sees it.
    pub schema: Value,
    /// Decodes a message as this event, upcasts it to the current major version, and returns the body as JSON. For
    /// tools that show or check events of any type.
    pub read: fn(&RawMessage) -> Result<Value, DecodeError>,
}

impl EventDeclaration {
    /// For an effect: the compensating event, `<domain>.<event>`.
    pub fn undone_by(&self) -> Option<&'static str> {
        undone_by(self.outcomes)
    }

    /// Every major version in which the event is published, the oldest first. Each decodes to the current one.
    pub fn majors(&self) -> Vec<Self> {
        let twin = |twin: &TwinDeclaration| Self {
            event_type: EventType { major: twin.major, ..self.event_type.clone() },
            revision: twin.revision,
            lifts_from: Vec::new(),
            twins: Vec::new(),
            schema: twin.schema.clone(),
            ..self.clone()
        };
        self.twins.iter().map(twin).chain([self.clone()]).collect()
    }
}

fn undone_by(outcomes: &[Outcome]) -> Option<&'static str> {
    outcomes.iter().find_map(|outcome| outcome.undone_by())
}

/// The name of an event without its version, `<domain>.<event>`.
pub fn qualified_name<E: Event>() -> String {
    EventType::of::<E>().qualified_name()
}

/// The contract of the event `C`, as data.
pub fn declare<C: Contract>() -> EventDeclaration {
    EventDeclaration {
        event_type: EventType::of::<C>(),
        revision: C::REVISION,
        publisher: C::DOMAIN,
        key: C::KEY,
        outcomes: C::OUTCOMES,
        lifts_from: C::LIFTS.iter().map(|(from, _)| *from).collect(),
        twins: C::twins(),
        schema: schema::<C, C>(C::MAJOR, C::REVISION),
        read: read::<C>,
    }
}

fn read<C: Contract>(raw: &RawMessage) -> Result<Value, DecodeError> {
    let (_, event) = envelope::decode::<C>(raw)?;
    serde_json::to_value(event).map_err(|error| DecodeError::BadBody(error.to_string()))
}

/// The schema in its committed form: self-contained, as a reader needs it, sorted.
fn schema<C: Contract, Body: JsonSchema>(major: u16, revision: u16) -> Value {
    let settings = SchemaSettings::draft2020_12().with(|settings| settings.inline_subschemas = true);
    let mut schema = settings.into_generator().into_root_schema_for::<Body>().to_value();
    let id = format!("urn:mesh:schema:{}:{}:{}", qualified_name::<C>(), major, revision);
    if let Value::Object(keywords) = &mut schema {
        keywords.insert("$id".to_owned(), json!(id));
        keywords.insert("x-event".to_owned(), about::<C>(major));
    }
    never_null(&mut schema);
    sort_required(&mut schema);
    schema
}

/// The schema's `x-event` keyword: the type, publisher, key and flow roles, for readers without the Rust type.
fn about<C: Contract>(major: u16) -> Value {
    let outcome: Vec<OutcomeKind> = C::OUTCOMES.iter().map(|outcome| outcome.kind()).collect();
    let mut about = json!({
        "type": EventType { major, ..EventType::of::<C>() }.to_string(),
        "publisher": C::DOMAIN,
        "key": C::KEY,
        "outcome": outcome,
    });
    if let Some(undone_by) = undone_by(C::OUTCOMES) {
        about["undone_by"] = json!(undone_by);
    }
    about
}

/// Sorts every `required` list, because the order in which fields are declared is not part of the contract.
fn sort_required(schema: &mut Value) {
    match schema {
        Value::Object(keywords) => {
            if let Some(Value::Array(required)) = keywords.get_mut("required") {
                required.sort_by(|a, b| a.as_str().cmp(&b.as_str()));
            }
            keywords.values_mut().for_each(sort_required);
        }
        Value::Array(items) => items.iter_mut().for_each(sort_required),
        _ => {}
    }
}
