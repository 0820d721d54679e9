//! The cause of a transaction's events, and the ids derived from it.

use envelope::{FlowContext, HOPS_MAX, Metadata, Timestamp, TraceContext, headers, ids};
use uuid::Uuid;

use crate::outbox::PublishError;
use crate::outbox::joining::{Joining, KeyRole, Way};
use crate::outbox::schedule::Due;

/// The event (or the generated root of a new flow) that a transaction's events record as their cause.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cause {
    /// The id of the causing event.
    pub event_id: Uuid,
    /// The flow that the causing event belongs to.
    pub correlation_id: Uuid,
    /// The number of hops to the causing event, as in [`Metadata::hops`].
    pub hops: u16,
}

impl From<&Metadata> for Cause {
    fn from(metadata: &Metadata) -> Self {
        Self { event_id: metadata.id, correlation_id: metadata.correlation_id, hops: metadata.hops }
    }
}

/// The trigger of a transaction, from which its events get their ids and their cause.
#[derive(Debug, Clone)]
pub(crate) enum Origin {
    /// An external request. The first event gets the generated id, and later events derive theirs from it.
    Root {
        /// The generated id.
        id: Uuid,
        /// The first event, once there is one.
        first: Option<Cause>,
        /// The key or the id of the flow that the request continues. Without one, each event is in the flow of its key.
        continued: Option<String>,
        context: FlowContext,
    },
    /// The handling of an event, or a timer tick that continues a flow.
    Reaction {
        /// The event that is recorded as the cause.
        cause: Cause,
        /// The cause's occurrence id, which all its major versions share. Ids are derived from it, so they are the same
        /// whichever dual-published version is handled.
        occurrence: Uuid,
        context: FlowContext,
        /// The cause's [`headers::CE_DUETIME`].
        due_time: Option<Timestamp>,
        /// [`Way::Request`] if a timer has named the cause, as it does not know the flow's context.
        way: Way,
    },
    /// The handling of a batch: each published event names its own cause.
    Batch,
}

impl From<&Metadata> for Origin {
    fn from(metadata: &Metadata) -> Self {
        Self::Reaction {
            cause: Cause::from(metadata),
            occurrence: metadata.occurrence(),
            context: FlowContext::of(metadata),
            due_time: metadata.extension(headers::CE_DUETIME).and_then(|time| time.parse().ok()),
            way: Way::Reaction,
        }
    }
}

impl Origin {
    /// A request without a context, whose first event gets this id.
    pub(crate) fn root(id: Uuid) -> Self {
        Self::Root { id, first: None, continued: None, context: FlowContext::new() }
    }

    /// The flow that the transaction is in, once it has one.
    pub(super) fn flow(&self) -> Option<Uuid> {
        match self {
            Self::Root { continued, first, .. } => {
                continued.as_deref().map(ids::flow).or(first.as_ref().map(|first| first.correlation_id))
            }
            Self::Reaction { cause, .. } => Some(cause.correlation_id),
            Self::Batch => None,
        }
    }

    /// The flow that a request has named.
    pub(super) fn continued(&self) -> Option<&str> {
        match self {
            Self::Root { continued, .. } => continued.as_deref(),
            Self::Reaction { .. } | Self::Batch => None,
        }
    }

    /// How an event of this origin comes to its flow.
    pub(super) fn joining(&self, event_key: &str, key: KeyRole) -> Joining {
        match self {
            Self::Root { continued, .. } => Joining { way: Way::Request, continues: continued.clone(), key },
            Self::Reaction { cause, way: Way::Request, .. } => {
                // A timer that has derived the id from the key cannot know its kind.
                let flow = cause.correlation_id;
                let name = if flow == ids::flow(event_key) { event_key.to_owned() } else { flow.to_string() };
                Joining { way: Way::Request, continues: Some(name), key }
            }
            Self::Reaction { way, .. } => Joining { way: *way, continues: None, key },
            Self::Batch => Joining { way: Way::Reaction, continues: None, key },
        }
    }

    /// The same for an event that is given to `start_flow`.
    pub(super) fn starting(&self, key: KeyRole) -> Joining {
        Joining { way: Way::Start, continues: self.continued().map(str::to_owned), key }
    }

    pub(super) fn context(&self) -> &FlowContext {
        static NONE: FlowContext = FlowContext::new();
        match self {
            Self::Root { context, .. } | Self::Reaction { context, .. } => context,
            Self::Batch => &NONE,
        }
    }

    fn due_time(&self) -> Option<Timestamp> {
        match self {
            Self::Reaction { due_time, .. } => *due_time,
            Self::Root { .. } | Self::Batch => None,
        }
    }

    /// The seed from which ids are derived. `None` for a batch, where each event has its own.
    pub(super) fn seed(&self) -> Option<Uuid> {
        match self {
            Self::Root { id, .. } => Some(*id),
            Self::Reaction { occurrence, .. } => Some(*occurrence),
            Self::Batch => None,
        }
    }
}

/// The id that the flow of this key has until the database adds its kind. Consumers reject an event whose correlation id is nil.
pub(super) fn flow_of(key: &str) -> Result<Uuid, PublishError> {
    let flow = Some(ids::flow(key)).filter(|flow| !flow.is_nil());
    flow.ok_or_else(|| PublishError::RootKey { key: key.to_owned() })
}

/// The inputs from which one event's id and position in its flow are derived.
pub(super) struct Lineage<'a> {
    pub(super) origin: &'a Origin,
    /// `<service>/<name>`.
    pub(super) emitter: &'a str,
    /// The number of earlier events with the same origin, not counting dual-published versions.
    pub(super) ordinal: u32,
    pub(super) trace: Option<TraceContext>,
    /// Present if the event is scheduled.
    pub(super) due: Option<Due>,
}

/// The position of an event in its flow.
pub(super) struct FlowPosition {
    /// The occurrence id, which all major versions of the event share.
    pub(super) occurrence: Uuid,
    pub(super) correlation_id: Uuid,
    pub(super) causation_id: Option<Uuid>,
    pub(super) hops: u16,
}

impl Lineage<'_> {
    /// Derives the position of an event with this `key`.
    pub(super) fn place(&self, key: &str) -> Result<FlowPosition, PublishError> {
        let derived = |seed| ids::derive(seed, self.emitter, self.ordinal);
        let place = match self.origin {
            Origin::Batch => return Err(PublishError::NoCause),
            Origin::Root { id, first, continued, .. } => {
                let correlation_id = flow_of(continued.as_deref().unwrap_or(key))?;
                match first.as_ref().map(|first| first.event_id) {
                    None => FlowPosition { occurrence: *id, correlation_id, causation_id: None, hops: 0 },
                    cause => FlowPosition { occurrence: derived(*id), correlation_id, causation_id: cause, hops: 1 },
                }
            }
            Origin::Reaction { cause, occurrence, .. } => FlowPosition {
                occurrence: derived(*occurrence),
                correlation_id: cause.correlation_id,
                causation_id: Some(cause.event_id),
                hops: if self.lets_time_pass() { 1 } else { cause.hops.saturating_add(1) },
            },
        };
        if place.hops > HOPS_MAX { Err(PublishError::TooManyHops { hops: place.hops }) } else { Ok(place) }
    }

    /// Whether the event is scheduled for later, which tells a recurring flow from a loop.
    ///
    /// A point in time is compared with the previous one among the causes, not with a clock. So renewals that catch up after an
    /// outage are no loop, one that names the same date again is, and a replay decides the same.
    fn lets_time_pass(&self) -> bool {
        match self.due {
            Some(Due::After(delay)) => !delay.is_zero(),
            Some(Due::At(time)) => self.origin.due_time().is_none_or(|previous| previous < time.into()),
            None => false,
        }
    }

    /// The headers that the event inherits, and those of its schedule.
    pub(super) fn extensions(&self) -> Result<Vec<(String, String)>, PublishError> {
        let context = self.origin.context();
        context.check()?;
        let due_time = match self.due {
            Some(Due::At(time)) => Some(time.into()),
            Some(Due::After(_)) | None => self.origin.due_time(),
        };
        let scheduled = self.due.map(|_| (headers::CE_SCHEDULED.to_owned(), true.to_string()));
        let due_time = due_time.map(|time| (headers::CE_DUETIME.to_owned(), time.to_string()));
        Ok(context.headers().chain(due_time).chain(scheduled).collect())
    }
}

impl FlowPosition {
    /// The event's id in its current major version.
    pub(super) fn id(&self, major: u16) -> Uuid {
        ids::of_major(self.occurrence, major)
    }

    /// The id that links the event's major versions. `None` while there is only the first.
    pub(super) fn occurrence_id(&self, major: u16) -> Option<Uuid> {
        (major > 1).then_some(self.occurrence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flow_of(request: u128, key: &str) -> Result<Uuid, PublishError> {
        let origin = Origin::root(Uuid::from_u128(request));
        let lineage = Lineage { origin: &origin, emitter: "trips/request-trip", ordinal: 0, trace: None, due: None };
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
