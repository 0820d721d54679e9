//! Derives the order in which the stream holds the events of one interleaving, as far as that is certain. No I/O.
//!
//! A service with `mesh.key_order` handles a key's events in stream order. An event is in the stream before the later ones that its
//! service publishes for its key. It is also there before all that a service publishes after it has consumed this event, or one that
//! follows it. Any other two events may be stored either way round.
//!
//! Only the relations of events that such a service still has to handle are kept, so that interleavings meet again afterwards.

use std::collections::BTreeSet;

use uuid::Uuid;

use crate::precedence::{Relation, StreamOrder};
use crate::steps::{Step, Steps};

impl StreamOrder {
    /// The order after a step that has published these events, and has left these deliveries.
    pub(crate) fn after(&self, steps: &Steps, step: Step, published: &[usize], pending: &[Step]) -> Self {
        let mut relations = BTreeSet::new();
        let consumed = steps.consumed(step);
        let service = step.service;
        for delivery in pending.iter().copied().filter(|delivery| steps.keeps_key_order(*delivery)) {
            let waiting = &steps.events_of(delivery)[0];
            let event = waiting.occurrence();
            relations.extend(self.0.iter().filter(|relation| relation.event() == event));
            if consumed.is_some_and(|later| later == event || self.0.contains(&Relation::Precedes { event, later })) {
                relations.insert(Relation::Seen { event, service });
            }
            if consumed == Some(event) && delivery.service == service && steps.keeps_key_order(step) {
                relations.insert(Relation::Begun { event, service });
            }
            // Of the events of its own step, only those after it can follow it.
            let later = published.iter().rev().map(|it| &steps.events[*it]).take_while(|it| it.occurrence() != event);
            for later in later {
                let is_next = later.service() == waiting.service() && later.metadata().key == waiting.metadata().key;
                if is_next || relations.contains(&Relation::Seen { event, service }) {
                    relations.insert(Relation::Precedes { event, later: later.occurrence() });
                }
            }
        }
        let waits_in = |event: Uuid, service: usize| {
            pending
                .iter()
                .any(|it| it.service == service && steps.keeps_key_order(*it) && steps.consumed(*it) == Some(event))
        };
        relations.retain(|relation| match *relation {
            Relation::Precedes { later, .. } => steps.may_be_consumed(later, pending),
            Relation::Seen { .. } => true,
            Relation::Begun { event, service } => waits_in(event, service),
        });
        Self(relations)
    }
}

#[cfg(test)]
mod tests;
