//! Who publishes what and who subscribes to what: the form of `catalogue/<service>.json`, which services in other languages use too.

use std::collections::BTreeMap;

use envelope::EventType;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::OutcomeKind;

/// One service's entry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ServiceEntry {
    /// The service, which is also the domain of its facts and the name of its durable consumer.
    pub service: String,
    /// What it may publish.
    pub facts: Vec<FactEntry>,
    /// What it publishes on its own account: requests, timers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub actions: Vec<Action>,
    /// What it publishes because it heard something.
    pub reactions: Vec<Reaction>,
    /// What it reads of the facts that it hears: type to the path of a schema with only those members.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub needs: BTreeMap<String, String>,
}

/// A fact that a service may publish.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FactEntry {
    /// Its name on the wire, with the major.
    #[serde(rename = "type", serialize_with = "event_type_out", deserialize_with = "event_type_in")]
    pub event_type: EventType,
    /// The newest revision.
    pub revision: u16,
    /// The parts that it plays.
    pub outcome: Vec<OutcomeKind>,
    /// For an effect: the fact that undoes it, `<domain>.<fact>`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undone_by: Option<String>,
}

/// Something that makes a service publish without having heard a fact.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Action {
    /// The endpoint or timer, as in `ce-emitter`.
    pub name: String,
    /// What may be published, `<domain>.<fact>`.
    pub emits: Vec<String>,
}

/// A subscriber.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Reaction {
    /// Its durable name.
    pub subscriber: String,
    /// The fact that it hears, `<domain>.<fact>`.
    pub on: String,
    /// The major that it reads.
    pub majors: Vec<u16>,
    /// Older majors that it reads as that one when they come: its durable lets them through, so that what was stored before
    /// there was a newer one is not passed over.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lifts: Vec<u16>,
    /// What it may publish, `<domain>.<fact>`.
    pub emits: Vec<String>,
    /// How often it publishes for one key at most. Declared by a reaction that is part of a cycle: it is what ends it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at_most_per_key: Option<u32>,
}

impl Reaction {
    /// Every type that reaches it, the oldest first.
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
