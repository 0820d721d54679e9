//! Makes an offered event of the JSON that an operator has given, as the service's own code would write it.

use std::sync::Arc;

use anyhow::{Context, anyhow, bail, ensure};
use envelope::EventType;
use envelope::json::Json;
use sagamesh_contracts::offer::EncodedVersion;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::handler::failure::{Failure, OrReject};
use crate::handler::tx::untyped::{UntypedEvent, UntypedVersion};
use crate::outbox::schedule::changes::spellings;
use crate::sidecar::handler::effects::{Allowed, Answered, Effect, is_plain};
use crate::sidecar::handler::library::{CHECK_WITHIN, Endpoint, Program};

/// Tells how a body violates a schema, if it does.
pub type SchemaCheck = Box<dyn Fn(&RawValue) -> Option<String> + Send + Sync>;

/// An event that a program behind a sidecar offers to operators.
pub struct RemoteOffer {
    /// Its type, in the newest major version.
    pub event: EventType,
    /// The revision of that version.
    pub revision: u16,
    /// The major versions that are dual-published with it.
    pub older_majors: Vec<u16>,
    /// The field of the body that holds the key.
    pub key_field: String,
    /// The schema of the body; null if the sidecar has none.
    pub schema: Value,
    /// Checks a body against that schema.
    pub problem: SchemaCheck,
}

/// An offered event, with the means to check and write its body.
pub(crate) enum Offer {
    Rust(sagamesh_contracts::Offer),
    /// Its program has a library, which knows the type and the downcasts.
    Library(RemoteOffer, Arc<dyn Program>),
    /// Only its schema is known.
    Schema(RemoteOffer),
}

impl Offer {
    pub(crate) fn event_type(&self) -> &EventType {
        match self {
            Self::Rust(offer) => &offer.event_type,
            Self::Library(offer, _) | Self::Schema(offer) => &offer.event,
        }
    }

    pub(crate) fn key_field(&self) -> &str {
        match self {
            Self::Rust(offer) => offer.key_field,
            Self::Library(offer, _) | Self::Schema(offer) => &offer.key_field,
        }
    }

    pub(crate) fn schema(&self) -> &Value {
        match self {
            Self::Rust(offer) => &offer.schema,
            Self::Library(offer, _) | Self::Schema(offer) => &offer.schema,
        }
    }

    /// Makes the event about `key`, with its dual-published versions. A body that violates the contract is a rejection.
    pub(crate) async fn event(&self, key: &str, body: &str) -> Result<UntypedEvent, Failure> {
        let body = complete(body, self.key_field(), key, self.schema()).or_reject()?;
        match self {
            Self::Rust(offer) => of_rust(offer, &body).or_reject(),
            Self::Library(offer, program) => of_library(offer, program, key, &body).await,
            Self::Schema(offer) => of_schema(offer, key, &body).or_reject(),
        }
    }
}

/// Adds the key to a body. Refuses a field that the schema lacks, because most types would drop a misspelt one in
/// silence.
fn complete(body: &str, key_field: &str, key: &str, schema: &Value) -> anyhow::Result<Json> {
    ensure!(is_plain(key), "the key must be 1 to 128 visible ASCII characters without % and \"");
    let Json::Object(mut fields) = Json::parse(body.as_bytes()).context("the body is no JSON")? else {
        bail!("the body must be a JSON object");
    };
    let is_open = ["allOf", "anyOf", "oneOf", "$ref"].iter().any(|keyword| schema.get(keyword).is_some())
        || schema.get("additionalProperties").is_some_and(|others| *others != json!(false));
    if let Some(known) = schema["properties"].as_object().filter(|_| !is_open)
        && let Some((name, _)) = fields.iter().find(|(name, _)| !known.contains_key(name))
    {
        let known: Vec<&str> = known.keys().map(String::as_str).collect();
        bail!("the event has no field `{name}`: use one of {}", known.join(", "));
    }
    let is_own = |value: &Json| matches!(value, Json::String(it) | Json::Number(it) if spellings(key).contains(it));
    let has_other_key = fields.iter().any(|(name, value)| name == key_field && !is_own(value));
    ensure!(!has_other_key, "`{key_field}` is the event's key, and must be {key}: leave it out");
    if fields.iter().all(|(name, _)| name != key_field) {
        let takes_number = matches!(schema["properties"][key_field]["type"].as_str(), Some("integer" | "number"));
        let is_number = takes_number && key.parse::<i64>().is_ok_and(|number| number.to_string() == key);
        let value = if is_number { Json::Number(key.to_owned()) } else { Json::String(key.to_owned()) };
        fields.insert(0, (key_field.to_owned(), value));
    }
    Ok(Json::Object(fields))
}

fn of_rust(offer: &sagamesh_contracts::Offer, body: &Json) -> anyhow::Result<UntypedEvent> {
    let encoded = offer.encode(&body.to_string());
    let encoded = encoded.with_context(|| format!("the body does not fit {}", offer.event_type))?;
    let version =
        |it: EncodedVersion| UntypedVersion { event_type: it.event_type, revision: it.revision, body: it.body };
    let mut event = UntypedEvent::new(version(encoded.newest), encoded.key);
    event.older = encoded.older.into_iter().map(version).collect();
    Ok(event)
}

async fn of_library(
    offer: &RemoteOffer,
    program: &Arc<dyn Program>,
    key: &str,
    body: &Json,
) -> Result<UntypedEvent, Failure> {
    let endpoint = Endpoint::new(program, "offers", &offer.event.name, CHECK_WITHIN);
    let request = format!(r#"{{"type":"{}","key":{},"data":{body}}}"#, offer.event, json!(key));
    let answered: Answered = endpoint.check(request).await?;
    let older = offer.older_majors.iter().map(|&major| EventType { major, ..offer.event.clone() });
    let publishes: Vec<EventType> = older.chain([offer.event.clone()]).collect();
    let effects = Allowed { publishes: &publishes, program: &**program }.check(&answered.effects)?;
    match <[Effect; 1]>::try_from(effects) {
        Ok([Effect::Publish(event)]) => Ok(event),
        _ => Err(Failure::Reject(anyhow!("the program's answer must publish {}, and nothing else", offer.event))),
    }
}

fn of_schema(offer: &RemoteOffer, key: &str, body: &Json) -> anyhow::Result<UntypedEvent> {
    let event_type = offer.event.clone();
    ensure!(!offer.schema.is_null(), "the sidecar has no schema of {event_type}: deploy what `meshctl sync` writes");
    ensure!(
        offer.older_majors.is_empty(),
        "{event_type} is dual-published, and only a library can make its older versions: publish it from the program"
    );
    let encoded = envelope::encode_body(body)?;
    if let Some(problem) = (offer.problem)(&serde_json::value::to_raw_value(body)?) {
        bail!(problem);
    }
    Ok(UntypedEvent::new(UntypedVersion { event_type, revision: offer.revision, body: encoded }, key.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_gets_its_key_and_may_have_neither_another_key_nor_an_unknown_field() {
        let schema = |key: &str| json!({ "properties": { "id": { "type": key }, "why": {} } });
        let open = json!({ "properties": { "id": {} }, "oneOf": [] });
        for (body, key, schema, expected) in [
            (r#"{"why":1.10}"#, "7", schema("string"), Ok(r#"{"id":"7","why":1.10}"#)),
            ("{}", "7", schema("integer"), Ok(r#"{"id":7}"#)),
            ("{}", "07", schema("integer"), Ok(r#"{"id":"07"}"#)),
            (r#"{"id":7}"#, "7", schema("integer"), Ok(r#"{"id":7}"#)),
            (r#"{"kind":1}"#, "7", open, Ok(r#"{"id":"7","kind":1}"#)),
            (r#"{"id":"8"}"#, "7", schema("string"), Err("`id` is the event's key, and must be 7: leave it out")),
            (r#"{"wy":1}"#, "7", schema("string"), Err("the event has no field `wy`: use one of id, why")),
            ("[]", "7", schema("string"), Err("the body must be a JSON object")),
        ] {
            let completed = complete(body, "id", key, &schema).map(|it| it.to_string()).map_err(|it| it.to_string());
            assert_eq!(completed.as_deref().map_err(String::as_str), expected, "{body}");
        }
    }
}
