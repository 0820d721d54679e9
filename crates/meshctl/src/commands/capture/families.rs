//! Decides with which of the selected flows an event is captured. No I/O.
//!
//! A replay makes every delivery of the events that it has. So a flow is captured with all that its events have caused, also in
//! other flows, and with the later requests of the flows that it has started.

use std::collections::{HashMap, HashSet};

use envelope::Metadata;
use flows::Kinds;
use flows::links::Links;
use uuid::Uuid;

/// A family is a selected flow with the flows that it has started. It has the id of the selected flow.
#[derive(Debug, Default)]
pub(super) struct Families {
    links: Links,
    by_flow: HashMap<Uuid, Uuid>,
    by_event: HashMap<Uuid, Member>,
    /// The families that have an event.
    begun: HashSet<Uuid>,
}

#[derive(Debug)]
struct Member {
    flow: Uuid,
    family: Uuid,
}

impl Families {
    pub(super) fn new(selected: impl IntoIterator<Item = Uuid>) -> Self {
        Self { by_flow: selected.into_iter().map(|flow| (flow, flow)).collect(), ..Self::default() }
    }

    /// The family of the stream's next event, if it has one.
    pub(super) fn place(&mut self, kinds: &Kinds, event: &Metadata) -> Option<Uuid> {
        let placement = self.links.place(kinds, event);
        let flow = placement.flow_id;
        // A request's events about other keys name its first event as their cause, yet they begin flows without a link.
        let cause = event.causation_id.and_then(|cause| self.by_event.get(&cause));
        let cause = cause.filter(|cause| cause.flow == placement.cause_flow.unwrap_or(flow));
        let starter = placement.link.as_ref().map(|link| link.started_by);
        let mut flows = starter.into_iter().chain([flow, event.correlation_id]);
        let family = match cause {
            Some(cause) => cause.family,
            None => *flows.find_map(|flow| self.by_flow.get(&flow))?,
        };
        if starter.is_some() && !self.begun.contains(&flow) {
            self.by_flow.insert(flow, family);
        }
        self.begun.insert(family);
        self.by_event.insert(event.id, Member { flow, family });
        Some(family)
    }
}
