//! Groups the events of a long stream by flow, in several passes and bounded memory. Does no I/O.
//!
//! A family is a flow with all that are linked to it or have its key. A first pass counts each family's events, and notes its last. A later pass
//! holds a family's events until that one, and then hands them out. So only the families that overlap in the stream are in
//! memory together. One that does not fit is left for the next pass.

use std::collections::{HashMap, HashSet};
use std::hash::BuildHasher;

use envelope::ids;
use flows::links::Links;
use flows::sorted::Sorted;
use flows::{Kinds, RecordedEvent};
use uuid::Uuid;

/// The hash of a flow's id, which takes half the memory. A collision only makes one family of two.
type Slot = u64;

/// A flow in a union-find forest of families.
#[derive(Debug, Clone, Copy)]
enum Node {
    Member {
        parent: Slot,
    },
    /// `events` becomes 0 when a pass takes the family. `pass` is the last one that has met it.
    Root {
        last_sequence: u64,
        events: u32,
        pass: u16,
    },
}

/// The events of a family so far.
#[derive(Debug)]
struct Held {
    events: Vec<RecordedEvent>,
    reserved: usize,
    last_sequence: u64,
}

#[derive(Debug, Default)]
pub(super) struct Passes {
    nodes: HashMap<Slot, Node>,
    /// The most events to hold. A larger family is held alone.
    capacity: usize,
    reserved: usize,
    held: HashMap<Slot, Held>,
    pass: u16,
    /// The first event that is left for the next pass.
    postponed: Option<u64>,
    complete_families: HashSet<Slot>,
    complete_events: Vec<RecordedEvent>,
}

impl Passes {
    pub(super) fn new(capacity: usize) -> Self {
        Self { capacity, ..Self::default() }
    }

    pub(super) fn flows(&self) -> usize {
        self.nodes.len()
    }

    /// Takes the next event of the first pass.
    pub(super) fn count(&mut self, kinds: &Kinds, event: &RecordedEvent) {
        let metadata = &event.metadata;
        let started = Links::default().place(kinds, metadata).link.map(|link| link.flow_id);
        let flows = [metadata.correlation_id].into_iter().chain(metadata.started_by()).chain(started);
        let mut families = Vec::from_iter(flows.map(|flow_id| self.family(flow_id)).map(|it| (self.size(it), it)));
        families.sort_unstable();
        families.dedup();
        let events = families.iter().fold(1, |sum: u32, (size, _)| sum.saturating_add(*size));
        // The largest family stays the root, which keeps the paths short.
        let Some((_, root)) = families.pop() else { return };
        self.nodes.extend(families.into_iter().map(|(_, family)| (family, Node::Member { parent: root })));
        self.nodes.insert(root, Node::Root { last_sequence: event.stream_sequence, events, pass: 0 });
        self.postponed.get_or_insert(event.stream_sequence);
    }

    /// Ends a pass, and returns the stream sequence at which the next begins, if one is needed.
    pub(super) fn next_pass(&mut self) -> Option<u64> {
        // The last event of these was erased after the first pass.
        for family in Vec::from_iter(self.held.keys().copied()) {
            self.complete(family);
        }
        self.pass = self.pass.wrapping_add(1);
        self.postponed.take()
    }

    /// Takes the next event of a later pass.
    pub(super) fn add(&mut self, event: RecordedEvent) {
        let sequence = event.stream_sequence;
        let family = self.family(event.metadata.correlation_id);
        // An event in another family may fill a gap in the sequence of its key.
        let of_key = self.family(ids::flow(&event.metadata.key));
        if let Some(held) = self.held.get_mut(&of_key).filter(|_| of_key != family) {
            held.events.push(event.clone());
        }
        self.admit(family, sequence);
        let Some(held) = self.held.get_mut(&family) else { return };
        held.events.push(event);
        if sequence >= held.last_sequence {
            self.complete(family);
        }
    }

    /// The number of events that [`Passes::take`] would hand out.
    pub(super) fn ready(&self) -> usize {
        self.complete_events.len()
    }

    /// Hands out the flows of the complete families.
    pub(super) fn take(&mut self, kinds: &Kinds) -> Sorted {
        let mut events = std::mem::take(&mut self.complete_events);
        events.sort_unstable_by_key(|event| event.stream_sequence);
        events.dedup_by_key(|event| event.stream_sequence);
        let mut sorted = Sorted::default();
        events.into_iter().for_each(|event| sorted.add(kinds, event));
        let families = std::mem::take(&mut self.complete_families);
        sorted.flows.retain(|flow_id, _| families.contains(&self.family(*flow_id)));
        sorted
    }

    /// Decides, at a family's first event in this pass, whether to hold it.
    fn admit(&mut self, family: Slot, sequence: u64) {
        let Some(Node::Root { last_sequence, events, pass }) = self.nodes.get_mut(&family) else { return };
        if *events == 0 || *pass == self.pass {
            return;
        }
        *pass = self.pass;
        let reserved = *events as usize;
        if self.reserved > 0 && self.reserved + reserved > self.capacity {
            self.postponed.get_or_insert(sequence);
            return;
        }
        *events = 0;
        self.reserved += reserved;
        self.held
            .insert(family, Held { events: Vec::with_capacity(reserved), reserved, last_sequence: *last_sequence });
    }

    fn complete(&mut self, family: Slot) {
        let Some(held) = self.held.remove(&family) else { return };
        self.reserved -= held.reserved;
        self.complete_families.insert(family);
        self.complete_events.extend(held.events);
    }

    fn family(&self, flow_id: Uuid) -> Slot {
        let mut slot = self.nodes.hasher().hash_one(ids::first_namesake(flow_id));
        while let Some(Node::Member { parent }) = self.nodes.get(&slot) {
            slot = *parent;
        }
        slot
    }

    fn size(&self, family: Slot) -> u32 {
        match self.nodes.get(&family) {
            Some(Node::Root { events, .. }) => *events,
            _ => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::flows::batch::Batch;
    use crate::commands::flows::tests::desk::{kinds, random_stream};

    #[test]
    fn passes_give_each_flow_once_as_a_single_pass_does_and_hold_no_more_than_their_capacity() {
        let kinds = kinds();
        let mut most_passes = 0;
        for seed in 0..60 {
            let mut random = fastrand::Rng::with_seed(seed);
            let stream = random_stream(&mut random);
            let now = stream[0].stored_at;
            let capacity = random.usize(1..40);
            let mut whole = Sorted::default();
            let mut passes = Passes::new(capacity);
            for event in &stream {
                whole.add(&kinds, event.clone());
                passes.count(&kinds, event);
            }
            let mut flows = Vec::new();
            while let Some(start) = passes.next_pass() {
                for event in stream.iter().filter(|event| event.stream_sequence >= start) {
                    passes.add(event.clone());
                    let held: usize = passes.held.values().map(|held| held.reserved).sum();
                    assert!(held <= capacity || passes.held.len() == 1, "seed {seed}");
                    if passes.ready() > 8 {
                        flows.extend(Batch::new(passes.take(&kinds), &kinds, now).flows);
                    }
                }
            }
            flows.extend(Batch::new(passes.take(&kinds), &kinds, now).flows);
            let mut expected = Batch::new(whole, &kinds, now).flows;
            flows.sort_by_key(|flow| flow.flow_id);
            expected.sort_by_key(|flow| flow.flow_id);
            assert_eq!(flows, expected, "seed {seed}");
            most_passes = most_passes.max(passes.pass);
        }
        assert!(most_passes > 3);
    }
}
