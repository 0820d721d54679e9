//! Where the facts of a transaction come from, and the ids that follow from it.

use envelope::{Event, HOPS_MAX, Metadata, TraceContext, ids};
use uuid::Uuid;

use crate::outbox::PublishError;

/// The event (or the generated root of a new flow) that a transaction's events record as their cause.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cause {
    /// The id of the causing event.
    pub event_id: Uuid,
    /// The flow that the causing event belongs to.
    pub correlation_id: Uuid,
    /// The number of hops from the flow's root to the causing event.
    pub hops: u16,
}

impl From<&Metadata> for Cause {
    fn from(metadata: &Metadata) -> Self {
        Self { event_id: metadata.id, correlation_id: metadata.correlation_id, hops: metadata.hops }
    }
}

/// Where the facts of a transaction come from.
#[derive(Debug, Clone)]
pub(crate) enum Origin {
    /// A request from outside; the first fact takes the drawn id, the others derive theirs from it.
    Root {
        /// The drawn id.
        id: Uuid,
        /// The id of the first fact, once there is one.
        first: Option<Uuid>,
    },
    /// A reaction to a fact, or a later step of a flow that a timer takes.
    Reaction {
        /// What is named as the cause.
        cause: Cause,
        /// What the cause tells of, in whatever major: ids are derived from it, so that they are the same whichever of two
        /// twins is handled.
        occurrence: Uuid,
    },
    /// Reactions to many facts: each published fact names its own cause.
    Batch,
}

impl From<&Metadata> for Origin {
    fn from(metadata: &Metadata) -> Self {
        Self::Reaction { cause: Cause::from(metadata), occurrence: metadata.occurrence() }
    }
}

impl Origin {
    /// What ids are derived from; nothing for a batch, whose facts each have their own.
    pub(super) fn seed(&self) -> Option<Uuid> {
        match self {
            Self::Root { id, .. } => Some(*id),
            Self::Reaction { occurrence, .. } => Some(*occurrence),
            Self::Batch => None,
        }
    }
}

/// Where one fact comes from.
pub(super) struct Lineage<'a> {
    pub(super) origin: &'a Origin,
    /// `<service>/<name>`.
    pub(super) emitter: &'a str,
    /// How many occurrences of the same origin were told before it.
    pub(super) ordinal: u32,
    pub(super) trace: Option<TraceContext>,
}

/// The place of a fact in its flow.
pub(super) struct Place {
    /// What happened, in whatever major it is told.
    pub(super) occurrence: Uuid,
    pub(super) correlation_id: Uuid,
    pub(super) causation_id: Option<Uuid>,
    pub(super) hops: u16,
}

impl Lineage<'_> {
    /// The place of a fact about `key`.
    pub(super) fn place(&self, key: &str) -> Result<Place, PublishError> {
        let derived = |seed| ids::derive(seed, self.emitter, self.ordinal);
        let place = match self.origin {
            Origin::Batch => return Err(PublishError::NoCause),
            Origin::Root { id, first } => {
                // Consumers reject an event whose correlation id is nil.
                let flow = Some(ids::flow(key)).filter(|flow| !flow.is_nil());
                let correlation_id = flow.ok_or_else(|| PublishError::RootKey { key: key.to_owned() })?;
                match *first {
                    None => Place { occurrence: *id, correlation_id, causation_id: None, hops: 0 },
                    cause => Place { occurrence: derived(*id), correlation_id, causation_id: cause, hops: 1 },
                }
            }
            Origin::Reaction { cause, occurrence } => Place {
                occurrence: derived(*occurrence),
                correlation_id: cause.correlation_id,
                causation_id: Some(cause.event_id),
                hops: cause.hops.saturating_add(1),
            },
        };
        if place.hops > HOPS_MAX { Err(PublishError::TooManyHops { hops: place.hops }) } else { Ok(place) }
    }
}

impl Place {
    /// The id of the fact in its current major.
    pub(super) fn id<E: Event>(&self) -> Uuid {
        ids::of_major(self.occurrence, E::MAJOR)
    }

    /// What ties the majors of the occurrence together; nothing while there is only the first one.
    pub(super) fn occurrence_id<E: Event>(&self) -> Option<Uuid> {
        (E::MAJOR > 1).then_some(self.occurrence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flow_of(request: u128, key: &str) -> Result<Uuid, PublishError> {
        let origin = Origin::Root { id: Uuid::from_u128(request), first: None };
        let lineage = Lineage { origin: &origin, emitter: "trips/request-trip", ordinal: 0, trace: None };
        lineage.place(key).map(|place| place.correlation_id)
    }

    #[test]
    fn requests_about_one_key_share_a_flow_whatever_the_form_of_the_key() {
        let uuid = Uuid::from_u128(7);
        assert_eq!(flow_of(1, &uuid.to_string()).unwrap(), uuid);
        assert_eq!(flow_of(1, "BK-7Q2X").unwrap(), flow_of(2, "BK-7Q2X").unwrap());
        assert_ne!(flow_of(1, "BK-7Q2X").unwrap(), flow_of(1, "BK-7Q2Y").unwrap());
        assert!(matches!(flow_of(1, &Uuid::nil().to_string()), Err(PublishError::RootKey { .. })));
    }
}
