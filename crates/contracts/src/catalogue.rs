//! The catalogue of the events that each service publishes and consumes: the format of `catalogue/<service>.json`, which
//! services in other languages use too.

use std::collections::BTreeMap;

use envelope::EventType;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::OutcomeKind;

/// One service's entry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ServiceEntry {
    /// The service, which is also the domain of its events and the name of its durable consumer.
    pub service: String,
    /// The events that it may publish.
    #[serde(rename = "facts")]
    pub events: Vec<EventEntry>,
    /// Its HTTP operations and timers that publish.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub actions: Vec<Action>,
    /// Its subscribers.
    pub reactions: Vec<Reaction>,
    /// For each consumed event type, the path of a schema with only the fields that the service reads.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub needs: BTreeMap<String, String>,
}

/// An event that a service may publish.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EventEntry {
    /// Its type, including the major version.
    #[serde(rename = "type", serialize_with = "event_type_out", deserialize_with = "event_type_in")]
    pub event_type: EventType,
    /// The newest revision.
    pub revision: u16,
    /// Its roles in its flow.
    pub outcome: Vec<OutcomeKind>,
    /// For an effect: the compensating event, `<domain>.<event>`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undone_by: Option<String>,
}

/// An HTTP operation or a timer: it publishes without having consumed an event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Action {
    /// The endpoint or timer, as in `ce-emitter`.
    pub name: String,
    /// The events that it may publish, `<domain>.<event>`.
    pub emits: Vec<String>,
}

/// A subscriber.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Reaction {
    /// Its name, by which the inbox deduplicates.
    pub subscriber: String,
    /// The event that it consumes, `<domain>.<event>`.
    pub on: String,
    /// The major version that it reads.
    pub majors: Vec<u16>,
    /// Older major versions that it upcasts. An event that exists only in another version becomes a dead letter.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lifts: Vec<u16>,
    /// The events that it may publish, `<domain>.<event>`.
    pub emits: Vec<String>,
    /// The most events that it publishes for one key. A subscriber in a cycle declares this to bound the cycle, or
    /// [`Reaction::RECURRING`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at_most_per_key: Option<u32>,
}

impl Reaction {
    /// The `at_most_per_key` of a subscriber that schedules the next round of its cycle, without end.
    ///
    /// It is a number and no field of its own, because released tools refuse a catalogue with an unknown field.
    pub const RECURRING: u32 = u32::MAX;

    /// Every event type that it consumes, the oldest version first.
    pub fn types(&self) -> impl Iterator<Item = String> {
        self.lifts.iter().chain(&self.majors).map(|major| format!("{}.v{major}", self.on))
    }
}

fn event_type_out<S: Serializer>(event_type: &EventType, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(event_type)
}

fn event_type_in<'de, D: Deserializer<'de>>(deserializer: D) -> Result<EventType, D::Error> {
    String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
}
