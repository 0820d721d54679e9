//! Picks the events of one flow and of its surroundings from those that are read. Does no I/O.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use envelope::json::Json;
use envelope::{Timestamp, ids};
use flows::links::{Links, Placement};
use flows::{Kinds, RecordedEvent, Timeline};
use uuid::Uuid;

use super::exact::Bodies;

/// The most keys of unrelated flows that are remembered, in case one of those turns out to be linked.
const KEYS_MAX: usize = 400_000;
/// The most links that are remembered while the flow is not found, as in a search of the whole stream for one that has expired.
const LINKS_MAX: usize = 100_000;

/// One flow and its surroundings, as far as the stream was read. Each event names the flow that [`Links`] has placed it
/// in.
#[derive(Debug, Default)]
pub(super) struct Reading {
    pub(super) flow_id: Uuid,
    /// Its events, those about its key in other flows, and those that it has caused in other flows.
    pub(super) events: Vec<RecordedEvent>,
    pub(super) bodies: Bodies,
    pub(super) links: Links,
    /// The events of each flow that it has started, without their bodies.
    pub(super) started: BTreeMap<Uuid, Vec<RecordedEvent>>,
    /// The linked flows that have finished, and whose events were not read.
    pub(super) finished: BTreeSet<Uuid>,
    /// The keys from which the ids of other flows are derived.
    pub(super) keys: HashMap<Uuid, String>,
    /// The last stream sequence that was read.
    pub(super) as_of: u64,
    /// The number of events that were too many to search for its events on other keys.
    pub(super) unread: Option<u64>,
    /// Whether the events that led to its start were read. Only they show which flow of a chain has started it.
    pub(super) has_causes: bool,
    /// The number of links that were read before its first event.
    pub(super) unrelated_links: usize,
}

impl Reading {
    pub(super) fn new(flow_id: Uuid) -> Self {
        Self { flow_id, ..Self::default() }
    }

    /// Takes the next event of the stream, and keeps it if it concerns the flow.
    pub(super) fn add(&mut self, kinds: &Kinds, mut event: RecordedEvent, body: impl FnOnce() -> Json) {
        let placement = self.links.relabel(kinds, &mut event.metadata);
        self.add_placed(event, &placement, body);
        if self.events.is_empty() && placement.link.is_some() {
            self.unrelated_links += 1;
            if self.unrelated_links.is_multiple_of(LINKS_MAX) {
                self.links = Links::default();
                self.has_causes = false;
            }
        }
    }

    /// Like [`Reading::add`], for an event to which its placement has been applied.
    pub(super) fn add_placed(&mut self, event: RecordedEvent, placement: &Placement, body: impl FnOnce() -> Json) {
        let flow_of_key = event.metadata.flow_of_key();
        let begins = placement.link.is_some() || event.metadata.causation_id.is_none();
        if begins && flow_of_key == placement.flow_id && Uuid::try_parse(&event.metadata.key).is_err() {
            self.make_room_for_key();
            self.keys.insert(flow_of_key, event.metadata.key.clone());
        }
        if self.links.starters(placement.flow_id).iter().any(|link| link.started_by == self.flow_id) {
            self.started.entry(placement.flow_id).or_default().push(event.clone().without_body());
        }
        if Self::concerns(self.flow_id, &event, placement) {
            self.bodies.insert(event.stream_sequence, body());
            self.events.push(event);
        }
    }

    /// Whether an event is in the flow, is about its key, or was caused by it.
    pub(super) fn concerns(flow_id: Uuid, event: &RecordedEvent, placement: &Placement) -> bool {
        let came_from = placement.link.as_ref().map(|link| link.started_by).or(placement.cause_flow);
        placement.flow_id == flow_id || ids::is_flow_of(flow_id, &event.metadata.key) || came_from == Some(flow_id)
    }

    /// Forgets the keys of the flows that have had nothing to do with this one, when there are too many.
    fn make_room_for_key(&mut self) {
        if self.keys.len() >= KEYS_MAX + self.events.len() {
            let starters = self.links.starters(self.flow_id).iter().map(|link| link.started_by);
            let needed = BTreeSet::from_iter(starters.chain(self.events.iter().map(|it| it.metadata.correlation_id)));
            self.keys.retain(|flow_id, _| needed.contains(flow_id));
        }
    }

    /// The flow's timeline; `None` if no event belongs to it.
    pub(super) fn timeline(&self, kinds: &Kinds, now: Timestamp) -> Option<Timeline> {
        let timeline = Timeline::of(self.flow_id, self.events.clone(), kinds, now)?;
        Some(match self.unread {
            Some(unread) => timeline.without_other_keys(unread),
            None => timeline,
        })
    }

    /// The key of another flow, or its id if its beginning was not read.
    pub(super) fn name_of(&self, flow_id: Uuid) -> String {
        self.keys.get(&flow_id).cloned().unwrap_or_else(|| flow_id.to_string())
    }
}
