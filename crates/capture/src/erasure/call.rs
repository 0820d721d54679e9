//! The requests of one erasure, each small enough for one NATS message.
//!
//! A call is a [`Request`] with the field `step`. A `meshctl` that sends none would erase whatever resembles the value, and is
//! refused.

use std::collections::{BTreeMap, BTreeSet};

use envelope::Timestamp;
use serde::de::Error as _;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use uuid::Uuid;

use super::{IDS_MAX, Order, Query, Request, SearchResult, Sightings};

const STEP: &str = "step";

/// The events, and the messages, that one call records. A forced order writes an inbox entry for each event and subscriber.
const RECORDED_MAX: usize = 1_000;

/// One request to a service or the observer.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Call {
    /// The ids that this call is about, the order and the page.
    pub request: Request,
    /// The work to do.
    pub step: ErasureStep,
}

/// The work that a call asks for.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ErasureStep {
    /// Record the order, the query's events and these messages, and erase nothing yet.
    Record(Messages),
    /// Search one page, and erase from it if there is an order.
    Visit(Scope),
}

/// The records that a search considers. Each has one id: that of its flow, else the first that it is about, else nil. So calls
/// with adjoining ranges count every record once.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scope {
    from: Uuid,
    until: Option<Uuid>,
    pub(super) also: BTreeSet<String>,
    /// Sent even if it is empty, so that a service which cannot erase encrypted replies refuses the call.
    #[serde(default)]
    pub(super) fields: BTreeSet<String>,
}

/// Messages that an erasure deletes from the event stream.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Messages {
    /// Identifies the stream in which the sequences are valid.
    pub stream_created: Timestamp,
    /// The event type of each sequence.
    pub types: BTreeMap<u64, String>,
}

/// The answer to a [`Call`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    /// One page.
    Page {
        /// The records that it found, or erased.
        found: SearchResult,
        /// The texts that it saw.
        sightings: Box<Sightings>,
        /// The cursor of the next page, if there is one.
        next: Option<String>,
    },
    /// Why the request failed.
    Error(String),
}

/// Everything that one erasure selects, of any size.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Plan {
    /// The value, the flows and their events.
    pub query: Query,
    /// The [ids](super::key_id) of the keys that resemble the value, and that only these flows have.
    pub keys: BTreeSet<Uuid>,
    /// The ids of the similar texts that are erased too.
    pub also: BTreeSet<String>,
    /// The fields in which the value means the person. If there are none, it does in every field.
    pub fields: BTreeSet<String>,
}

impl Call {
    /// Parses a call.
    ///
    /// # Errors
    /// When it is malformed, or has no step.
    pub fn read(body: &[u8]) -> serde_json::Result<Self> {
        let mut fields: Map<String, Value> = serde_json::from_slice(body)?;
        let Some(step) = fields.remove(STEP) else {
            return Err(serde_json::Error::custom("this meshctl would also erase similar values: upgrade it"));
        };
        Ok(Self { request: serde_json::from_value(fields.into())?, step: serde_json::from_value(step)? })
    }

    /// The form in which it is sent.
    pub fn to_json(&self) -> Value {
        let mut call = json!(self.request);
        call[STEP] = json!(self.step);
        call
    }

    /// The records to search.
    pub fn scope(&self) -> Scope {
        if let ErasureStep::Visit(scope) = &self.step { scope.clone() } else { Scope::default() }
    }
}

impl Scope {
    pub(super) fn covers(&self, id: Uuid) -> bool {
        self.from <= id && self.until.is_none_or(|until| id < until)
    }
}

impl Plan {
    /// The scope of all records, for a search without calls.
    pub fn scope(&self) -> Scope {
        Scope { also: self.also.clone(), fields: self.fields.clone(), ..Scope::default() }
    }

    /// The calls that together visit every record once.
    pub fn visits(&self, order: Option<&Order>) -> Vec<Call> {
        let events = &self.query.events | &self.keys;
        // A flow's id may also be an event's, and is then sent twice.
        let mut ids = Vec::from_iter(self.query.flows.iter().chain(&events).copied());
        ids.sort_unstable();
        let bounds = Vec::from_iter(ids.into_iter().step_by(IDS_MAX).skip(1));
        let starts = [Uuid::nil()].into_iter().chain(bounds.clone());
        let ends = bounds.into_iter().map(Some);
        let call = |(from, until)| {
            let scope = Scope { from, until, ..self.scope() };
            let part = |ids: &BTreeSet<Uuid>| ids.range(from..).copied().take_while(|id| scope.covers(*id)).collect();
            let query =
                Query { value: self.query.value.clone(), flows: part(&self.query.flows), events: part(&events) };
            Call { request: Request { query, order: order.cloned(), cursor: None }, step: ErasureStep::Visit(scope) }
        };
        starts.zip(ends.chain([None])).map(call).collect()
    }

    /// The calls that record the order, with all its events and messages.
    pub fn records(&self, order: &Order, messages: &Messages) -> Vec<Call> {
        let count = self.query.events.len().max(messages.types.len()).div_ceil(RECORDED_MAX).max(1);
        let mut events = self.query.events.iter().copied();
        let mut types = messages.types.clone().into_iter();
        let call = |_| {
            let query = Query { events: events.by_ref().take(RECORDED_MAX).collect(), ..Query::default() };
            let types = types.by_ref().take(RECORDED_MAX).collect();
            let step = ErasureStep::Record(Messages { stream_created: messages.stream_created, types });
            Call { request: Request { query, order: Some(order.clone()), cursor: None }, step }
        };
        (0..count).map(call).collect()
    }
}
