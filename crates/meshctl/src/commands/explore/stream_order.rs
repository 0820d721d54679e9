//! The order in which the stream holds the events of one interleaving, as far as that is certain. No I/O.
//!
//! A service with `mesh.key_order` handles a key's events in stream order. An event is in the stream before the later ones that its
//! service publishes for its key. It is also there before all that a service publishes after it has consumed this event, or one that
//! follows it. Any other two events may be stored either way round.
//!
//! Only the facts about events that such a service still has to handle are kept, so that interleavings meet again afterwards.

use std::collections::BTreeSet;

use uuid::Uuid;

use super::steps::{Step, Steps};

/// Events are named by their occurrence, which dual-published versions share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Fact {
    /// The event is in the stream before the `later` one.
    Precedes { event: Uuid, later: Uuid },
    /// The service has consumed the event, or a later one.
    Seen { event: Uuid, service: usize },
    /// The service has begun with the event. So that is the first of its key which it has not finished.
    Begun { event: Uuid, service: usize },
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct StreamOrder(BTreeSet<Fact>);

impl StreamOrder {
    /// The order after a step that has published these events, and has left these deliveries.
    pub(super) fn after(&self, steps: &Steps, step: Step, published: &[usize], pending: &[Step]) -> Self {
        let (mut facts, consumed, service) = (BTreeSet::new(), steps.consumed(step), step.service);
        for delivery in pending.iter().copied().filter(|delivery| steps.keeps_key_order(*delivery)) {
            let waiting = &steps.events_of(delivery)[0];
            let event = waiting.occurrence();
            facts.extend(self.0.iter().filter(|fact| fact.event() == event));
            if consumed.is_some_and(|later| later == event || self.0.contains(&Fact::Precedes { event, later })) {
                facts.insert(Fact::Seen { event, service });
            }
            if consumed == Some(event) && delivery.service == service && steps.keeps_key_order(step) {
                facts.insert(Fact::Begun { event, service });
            }
            // Of the events of its own step, only those after it can follow it.
            let later = published.iter().rev().map(|it| &steps.events[*it]).take_while(|it| it.occurrence() != event);
            for later in later {
                let is_next = later.service() == waiting.service() && later.metadata().key == waiting.metadata().key;
                if is_next || facts.contains(&Fact::Seen { event, service }) {
                    facts.insert(Fact::Precedes { event, later: later.occurrence() });
                }
            }
        }
        let waits_in = |event: Uuid, service: usize| {
            pending
                .iter()
                .any(|it| it.service == service && steps.keeps_key_order(*it) && steps.consumed(*it) == Some(event))
        };
        facts.retain(|fact| match *fact {
            Fact::Precedes { later, .. } => steps.may_be_consumed(later, pending),
            Fact::Seen { .. } => true,
            Fact::Begun { event, service } => waits_in(event, service),
        });
        Self(facts)
    }

    /// Whether a service has to finish an event before a `later` one of the same key.
    pub(super) fn puts_first(&self, service: usize, event: Uuid, later: Uuid) -> bool {
        event != later
            && (self.0.contains(&Fact::Precedes { event, later }) || self.0.contains(&Fact::Begun { event, service }))
    }
}

impl Fact {
    fn event(self) -> Uuid {
        match self {
            Self::Precedes { event, .. } | Self::Seen { event, .. } | Self::Begun { event, .. } => event,
        }
    }
}

#[cfg(test)]
mod tests;
