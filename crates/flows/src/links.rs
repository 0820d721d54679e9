//! Decides which flow each event belongs to, and which flow started which.
//!
//! A flow starts another with `start_flow`, or with an entry event about another key. In the second case the event and its
//! descendants still name the first flow in their headers. So an event belongs to the first of these flows that applies:
//!
//! 1. The flow of its key, if its header names that flow, or if it is an entry event.
//! 2. The flow of its key, if that was started under the same header, or has started the flow of the event's cause. So a
//!    deadline that is scheduled beside an entry event joins the new flow, and an answer returns to the flow that waits for it.
//! 3. The flow of its cause.
//! 4. The flow that its header names.
//!
//! Only the third rule needs the cause. A reader of one key's events, or of a scheduled event whose cause has expired, therefore
//! still finds a linked flow's events about its own key.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use envelope::{Metadata, ids};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::kinds::Kinds;

/// The extension with which [`Placement::apply`] marks an event whose cause is in another flow. It is never published.
pub const CAUSE_FLOW: &str = "ce-causeflow";

/// One flow's start by another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Link {
    /// The flow that was started.
    pub flow_id: Uuid,
    /// The key that it was started with.
    pub key: String,
    /// The flow that started it.
    pub started_by: Uuid,
    /// The event that started it, `<domain>.<event>`.
    pub event: String,
    /// The id of that event.
    pub event_id: Uuid,
    /// The event in the other flow that caused it. A request that continues a flow has none.
    pub caused_by: Option<Uuid>,
    /// The flow that the header of that cause names. In a chain of links without `start_flow` it is the chain's first flow.
    pub header_flow: Uuid,
}

/// The place of one event among the flows.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Placement {
    /// The flow that it belongs to.
    pub flow_id: Uuid,
    /// The flow of its cause, if that is another.
    pub cause_flow: Option<Uuid>,
    /// The link that it makes. A copy of the event, or another version of it, makes none.
    pub link: Option<Link>,
}

impl Placement {
    /// A placement that a reader has stored.
    pub fn new(flow_id: Uuid, cause_flow: Option<Uuid>) -> Self {
        Self { flow_id, cause_flow, link: None }
    }

    /// Makes a reader's copy of the event's metadata name its flow, as a timeline and an outline expect.
    pub fn apply(&self, metadata: &mut Metadata) {
        metadata.correlation_id = self.flow_id;
        metadata.extensions.extend(self.cause_flow.map(|flow| (CAUSE_FLOW.to_owned(), flow.to_string())));
    }
}

/// Whether an event's cause is in another flow, so that its own flow's events do not include it.
pub fn is_caused_elsewhere(metadata: &Metadata) -> bool {
    metadata.extension(CAUSE_FLOW).is_some() || metadata.started_by().is_some()
}

/// The links among the events that were read so far. It stays empty while no flow starts another.
#[derive(Debug, Clone, Default)]
pub struct Links {
    /// The flow of each event whose header names another, by the event's id.
    moved: HashMap<Uuid, Uuid>,
    by_flow: BTreeMap<Uuid, Vec<Link>>,
    by_starter: HashMap<Uuid, Vec<Link>>,
}

impl Links {
    /// Places the next event. Pass events in the order of the stream, with their headers as they were published.
    pub fn place(&mut self, kinds: &Kinds, event: &Metadata) -> Placement {
        let header_flow = event.started_by().unwrap_or(event.correlation_id);
        let from = self.flow_of_cause(header_flow, event.causation_id);
        let own = event.flow_of_key();
        let starts = own != header_flow && own != from && !self.has_started(own, from) && can_start(kinds, event);
        let flow_id = if starts { own } else { self.flow_of(event.correlation_id, &event.key, event.causation_id) };
        if flow_id != event.correlation_id {
            self.moved.insert(event.id, flow_id);
        }
        let link = starts.then(|| Link {
            flow_id,
            key: event.key.clone(),
            started_by: from,
            event: event.event_type.qualified_name(),
            event_id: event.id,
            caused_by: event.causation_id,
            header_flow,
        });
        let cause_flow = (from != flow_id && event.causation_id.is_some()).then_some(from);
        Placement { flow_id, cause_flow, link: link.filter(|link| self.add(link)) }
    }

    /// Places the next event, and [applies](Placement::apply) the placement to it.
    pub fn relabel(&mut self, kinds: &Kinds, event: &mut Metadata) -> Placement {
        let placement = self.place(kinds, event);
        placement.apply(event);
        placement
    }

    /// The flow of an event that starts none, from the flow that its header names, its key and its cause. This also places what
    /// a service reports by that header, such as a scheduled event.
    pub fn flow_of(&self, header_flow: Uuid, key: &str, cause: Option<Uuid>) -> Uuid {
        if ids::is_flow_of(header_flow, key) {
            return header_flow;
        }
        let from = self.flow_of_cause(header_flow, cause);
        let mut of_key = self.by_flow.range(ids::namesakes(ids::flow(key))).flat_map(|(_, links)| links);
        let started = of_key.find(|link| link.header_flow == header_flow).map(|link| link.flow_id);
        let mut starters = self.starters(from).iter().map(|link| link.started_by);
        started.or_else(|| starters.find(|starter| ids::is_flow_of(*starter, key))).unwrap_or(from)
    }

    /// The flow of an event that was placed, from its id and the flow that its header names. This places a dead letter.
    pub fn flow_of_event(&self, header_flow: Uuid, event_id: Uuid) -> Uuid {
        self.moved.get(&event_id).copied().unwrap_or(header_flow)
    }

    /// The links that started a flow, oldest first. There are several if its key has been through a flow more than once.
    pub fn starters(&self, flow_id: Uuid) -> &[Link] {
        self.by_flow.get(&flow_id).map_or(&[], Vec::as_slice)
    }

    /// The links to the flows that a flow started, oldest first.
    pub fn started(&self, flow_id: Uuid) -> &[Link] {
        self.by_starter.get(&flow_id).map_or(&[], Vec::as_slice)
    }

    /// The flows that the headers of a flow's events may name. Services know an event only by its header.
    pub fn header_flows(&self, flow_id: Uuid) -> BTreeSet<Uuid> {
        let above = self.starters(flow_id).iter().map(|link| link.header_flow);
        let below = self.started(flow_id).iter().map(|link| link.flow_id);
        above.chain(below).chain([flow_id]).collect()
    }

    /// Restores the flow of an earlier event, for a reader that stores its placements.
    ///
    /// Before such a reader places some events, it restores their causes. Then it [adds](Self::add) the links that started the
    /// flows of those causes, the flows that the events' headers name (also as `started_by`), and the flows of their keys.
    pub fn restore(&mut self, event_id: Uuid, flow_id: Uuid) {
        self.moved.insert(event_id, flow_id);
    }

    /// Adds a link, and returns whether it is new.
    pub fn add(&mut self, link: &Link) -> bool {
        let is_same = |known: &Link| known.started_by == link.started_by && known.header_flow == link.header_flow;
        let is_new = !self.starters(link.flow_id).iter().any(is_same);
        if is_new {
            self.by_flow.entry(link.flow_id).or_default().push(link.clone());
            self.by_starter.entry(link.started_by).or_default().push(link.clone());
        }
        is_new
    }

    fn flow_of_cause(&self, header_flow: Uuid, cause: Option<Uuid>) -> Uuid {
        cause.map_or(header_flow, |cause| self.flow_of_event(header_flow, cause))
    }

    fn has_started(&self, starter: Uuid, flow_id: Uuid) -> bool {
        self.starters(flow_id).iter().any(|link| link.started_by == starter)
    }
}

/// Whether an event starts the flow of its key when it comes from another. A producer outside the mesh names its own flows.
fn can_start(kinds: &Kinds, event: &Metadata) -> bool {
    let is_entry = || kinds.is_entry(&event.event_type.qualified_name());
    let has_flow_id = !ids::flow(&event.key).is_nil();
    has_flow_id && !event.is_external() && (event.started_by().is_some() || is_entry())
}

#[cfg(test)]
mod tests;
