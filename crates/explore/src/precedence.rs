//! Says which events are certain to precede others in the stream. [`stream_order`](crate::stream_order) derives that.

use std::collections::BTreeSet;

use uuid::Uuid;

/// Events are named by their occurrence, which dual-published versions share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Relation {
    /// The event is in the stream before the `later` one.
    Precedes { event: Uuid, later: Uuid },
    /// The service has consumed the event, or a later one.
    Seen { event: Uuid, service: usize },
    /// The service has begun with the event. So that is the first of its key which it has not finished.
    Begun { event: Uuid, service: usize },
}

/// The relations that hold at one point of an interleaving.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct StreamOrder(pub(crate) BTreeSet<Relation>);

impl StreamOrder {
    /// Whether a service has to finish an event before a `later` one of the same key.
    pub(crate) fn puts_first(&self, service: usize, event: Uuid, later: Uuid) -> bool {
        event != later
            && (self.0.contains(&Relation::Precedes { event, later })
                || self.0.contains(&Relation::Begun { event, service }))
    }
}

impl Relation {
    pub(crate) fn event(self) -> Uuid {
        match self {
            Self::Precedes { event, .. } | Self::Seen { event, .. } | Self::Begun { event, .. } => event,
        }
    }
}
