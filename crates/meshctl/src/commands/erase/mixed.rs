//! Finds the flows that hold several things with one key, which may be several people's. Does no I/O.
//!
//! Release 0.5.0 and earlier put user 1 and order 1 into one flow. Two teams or two tenants still share one if they give the same
//! name and the same key to different things.

use std::collections::{BTreeMap, BTreeSet};

use envelope::{FlowContext, ids};
use flows::{Kinds, RecordedEvent};
use uuid::Uuid;

/// An event with which something may have begun.
#[derive(Debug, PartialEq, Eq)]
struct Beginning {
    event: String,
    service: String,
    is_entry: bool,
    /// The fields of its body that hold the key, without case and underscores.
    key_fields: BTreeSet<String>,
    context: BTreeMap<String, String>,
}

/// The beginnings in each flow whose key is no UUID.
#[derive(Debug, Default)]
pub(super) struct Beginnings(BTreeMap<Uuid, (String, Vec<Beginning>)>);

impl Beginnings {
    /// Takes a selected event, with its body.
    pub(super) fn add(&mut self, kinds: &Kinds, event: &RecordedEvent) {
        let metadata = &event.metadata;
        if Uuid::try_parse(&metadata.key).is_ok() || !ids::is_flow_of(metadata.correlation_id, &metadata.key) {
            return;
        }
        let (_, known) = self.0.entry(metadata.correlation_id).or_insert_with(|| (metadata.key.clone(), Vec::new()));
        let is_reaction = metadata.causation_id.is_some() && metadata.started_by().is_none();
        if is_reaction && !metadata.may_follow_another_key() {
            return;
        }
        let holds_key = |value: &serde_json::Value| value.to_string().trim_matches('"') == metadata.key;
        let fields = event.data.as_object().into_iter().flatten().filter(|(_, value)| holds_key(value));
        let beginning = Beginning {
            event: event.qualified_name(),
            service: event.service().to_owned(),
            is_entry: kinds.is_entry(&event.qualified_name()),
            key_fields: fields.map(|(name, _)| name.to_lowercase().replace('_', "")).collect(),
            context: FlowContext::of(metadata).headers().collect(),
        };
        if !known.contains(&beginning) {
            known.push(beginning);
        }
    }

    /// The key of a flow, unless that is a UUID.
    pub(super) fn key_of(&self, flow: Uuid) -> Option<&str> {
        self.0.get(&flow).map(|(key, _)| key.as_str())
    }

    /// Each mixed flow, with two events that show it.
    pub(super) fn mixed(&self) -> BTreeMap<Uuid, String> {
        let mut mixed = BTreeMap::new();
        for (flow, (key, beginnings)) in &self.0 {
            let has_kind = *flow != ids::flow(key);
            let mut pairs = beginnings.iter().flat_map(|one| beginnings.iter().map(move |other| (one, other)));
            if let Some((one, other)) = pairs.find(|(one, other)| one.is_apart_from(other, has_kind)) {
                mixed.insert(*flow, format!("{} and {}", one.event, other.event));
            }
        }
        mixed
    }
}

impl Beginning {
    fn is_apart_from(&self, other: &Self, flow_has_kind: bool) -> bool {
        let are_entries = self.is_entry && other.is_entry;
        let contexts_differ =
            self.context.iter().any(|(name, own)| other.context.get(name).is_some_and(|it| it != own));
        if are_entries && (self.service != other.service || contexts_differ) {
            return true;
        }
        let fields_differ = self.event != other.event && self.key_fields.is_disjoint(&other.key_fields);
        !flow_has_kind && (are_entries && self.event != other.event || fields_differ)
    }
}
