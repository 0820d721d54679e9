//! Sorts the events of a stream into their flows.

use std::collections::{BTreeMap, BTreeSet};

use envelope::ids;
use uuid::Uuid;

use crate::links::{Links, Placement};
use crate::{Kinds, RecordedEvent};

/// Events, sorted into their flows.
#[derive(Debug, Default)]
pub struct Sorted {
    /// A flow also has the events that [`Timeline::of`](crate::Timeline::of) needs from other flows: those about its key, and those that it
    /// has caused.
    pub flows: BTreeMap<Uuid, Vec<RecordedEvent>>,
    /// The links among the flows.
    pub links: Links,
}

impl Sorted {
    /// Takes the next event of the stream.
    pub fn add(&mut self, kinds: &Kinds, mut event: RecordedEvent) {
        let placement = self.links.relabel(kinds, &mut event.metadata);
        self.add_placed(event, placement);
    }

    /// Like [`Sorted::add`], for an event to which its placement has been applied.
    pub fn add_placed(&mut self, event: RecordedEvent, placement: Placement) {
        let of_key = self.flows.range(ids::namesakes(ids::flow(&event.metadata.key)));
        let mut others: BTreeSet<Uuid> = of_key.map(|(flow_id, _)| *flow_id).collect();
        others.extend(placement.link.map(|link| link.started_by).or(placement.cause_flow));
        others.remove(&placement.flow_id);
        for other in others {
            if let Some(events) = self.flows.get_mut(&other) {
                events.push(event.clone());
            }
        }
        self.flows.entry(placement.flow_id).or_default().push(event);
    }
}
