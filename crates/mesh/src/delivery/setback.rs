//! Maps the outcome of a dead-lettered delivery to its stored fields and its verdict.

use std::time::Duration;

use uuid::Uuid;

use super::dead_letter::{DIVERGED, DeadLetter, State};
use super::{DeadReason, Incoming, ParkReason, Verdict};
use crate::handler::failure::{is_diverged, publish_error, text_of};
use crate::outbox::PublishError;

/// The detail of a [queued](super::queue) delivery.
pub(crate) const QUEUED: &str =
    "it waits in the backlog of its key or its tenant, which is parked so that others can go on";

/// Why a delivery is stored to wait, with the text to store.
pub(crate) enum Setback {
    Parked(ParkReason, String),
    Dead(DeadReason, String),
    /// The delivery's key is held. Applications match on [`DeadReason`] exhaustively, so they see this as a rejection.
    Diverged(String),
    /// The delivery waits for this long, though nothing has failed.
    Postponed(Duration, String),
    /// The delivery is retried after this long, but cannot wait in its lane. It holds back its key for every subscriber, as the
    /// lane would have.
    Displaced(Duration, String),
    /// The delivery joins the queue of its key.
    Queued,
}

impl Setback {
    /// Classifies a handler's permanent error. A publish over the hop limit is parked as a loop.
    pub(super) fn of_rejection(error: &anyhow::Error) -> Self {
        let detail = text_of(error);
        match publish_error(error) {
            Some(PublishError::TooManyHops { .. }) => Self::Parked(ParkReason::Loop, detail),
            _ if is_diverged(error) => Self::Diverged(detail),
            _ => Self::Dead(DeadReason::Rejected, detail),
        }
    }

    /// The dead letter of a delivery that ends like this.
    pub(crate) fn letter<'a>(
        &'a self,
        subscriber: &'a str,
        incoming: &'a Incoming,
        event_type: &'a str,
        attempts: u32,
        build: &'a str,
    ) -> DeadLetter<'a> {
        let (state, reason, detail) = self.dead_letter_fields();
        DeadLetter {
            subscriber,
            event_id: incoming.id(),
            event_type,
            key: incoming.key(),
            correlation_id: incoming.metadata().ok().map(|metadata| metadata.correlation_id),
            state,
            reason,
            detail,
            attempts,
            behind: self.behind(),
            retry_after: self.retry_after(),
            is_queued: matches!(self, Self::Queued),
            holds_key: matches!(self, Self::Displaced(..)),
            tenant: None,
            raw: incoming.raw(),
            stream_sequence: incoming.stream_sequence(),
            build,
        }
    }

    /// The dead letter's state, reason and detail.
    fn dead_letter_fields(&self) -> (State, &'static str, &str) {
        match self {
            Self::Parked(reason, detail) => (State::Parked, reason.code(), detail),
            Self::Dead(reason, detail) => (State::Dead, reason.code(), detail),
            Self::Diverged(detail) => (State::Dead, DIVERGED, detail),
            Self::Postponed(delay, detail) | Self::Displaced(delay, detail) => {
                (State::Parked, ParkReason::Retrying(*delay).code(), detail)
            }
            Self::Queued => (State::Parked, ParkReason::Retrying(Duration::ZERO).code(), QUEUED),
        }
    }

    /// The delivery's verdict.
    pub(crate) fn verdict(&self) -> Verdict {
        match self {
            Self::Parked(reason, _) => Verdict::Parked(reason.clone()),
            Self::Dead(reason, _) => Verdict::Dead(*reason),
            Self::Diverged(_) => Verdict::Dead(DeadReason::Rejected),
            Self::Postponed(delay, _) | Self::Displaced(delay, _) => Verdict::Parked(ParkReason::Retrying(*delay)),
            Self::Queued => Verdict::Parked(ParkReason::Retrying(Duration::ZERO)),
        }
    }

    /// The dead letter that the delivery waits behind.
    fn behind(&self) -> Option<Uuid> {
        match self {
            Self::Parked(ParkReason::Behind(event), _) => Some(*event),
            _ => None,
        }
    }

    /// The delay before the automatic retry.
    fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Parked(ParkReason::Retrying(after), _) | Self::Postponed(after, _) | Self::Displaced(after, _) => {
                Some(*after)
            }
            _ => None,
        }
    }
}
