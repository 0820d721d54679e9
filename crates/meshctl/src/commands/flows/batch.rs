//! The flows that a command judges at one time.

use std::collections::BTreeSet;

use envelope::Timestamp;
use flows::links::Links;
use flows::sorted::Sorted;
use flows::{Kinds, Timeline};
use uuid::Uuid;

/// Some flows, with all that is needed to judge them.
#[derive(Debug, Default)]
pub(super) struct Batch {
    /// Their timelines, without bodies. No flow is in two batches.
    pub(super) flows: Vec<Timeline>,
    /// The other flows that they are linked with.
    pub(super) linked: Vec<Timeline>,
    /// The linked flows that have finished, and whose events were not read.
    pub(super) finished: BTreeSet<Uuid>,
    pub(super) links: Links,
}

impl Batch {
    pub(super) fn new(Sorted { flows, links }: Sorted, kinds: &Kinds, now: Timestamp) -> Self {
        let flows = flows.into_iter().filter_map(|(flow_id, events)| Timeline::of(flow_id, events, kinds, now));
        Self { flows: flows.collect(), links, ..Self::default() }
    }
}
