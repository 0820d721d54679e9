//! Deliveries that end as dead letters.

use std::time::Duration;

use uuid::Uuid;

use super::dead_letter::{DIVERGED, State};
use super::{DeadReason, ParkReason, Verdict};
use crate::handler::failure::{is_diverged, publish_error};
use crate::outbox::PublishError;

/// A delivery that ends as a dead letter, with the words that are kept.
pub(super) enum Outcome {
    Parked(ParkReason, String),
    Dead(DeadReason, String),
    /// Its key is held. Programs match on [`DeadReason`] exhaustively, so to them this is a rejection.
    Diverged(String),
}

impl Outcome {
    /// A handler said that trying again cannot help. What it would have said one reaction too many is the sign of a loop.
    pub(super) fn of_rejection(error: &anyhow::Error) -> Self {
        let detail = format!("{error:#}");
        match publish_error(error) {
            Some(PublishError::TooManyHops { .. }) => Self::Parked(ParkReason::Loop, detail),
            _ if is_diverged(error) => Self::Diverged(detail),
            _ => Self::Dead(DeadReason::Rejected, detail),
        }
    }

    /// State, reason and detail of its letter.
    pub(super) fn words(&self) -> (State, &'static str, &str) {
        match self {
            Self::Parked(reason, detail) => (State::Parked, reason.code(), detail),
            Self::Dead(reason, detail) => (State::Dead, reason.code(), detail),
            Self::Diverged(detail) => (State::Dead, DIVERGED, detail),
        }
    }

    /// What becomes of the delivery.
    pub(super) fn verdict(&self) -> Verdict {
        match self {
            Self::Parked(reason, _) => Verdict::Parked(reason.clone()),
            Self::Dead(reason, _) => Verdict::Dead(*reason),
            Self::Diverged(_) => Verdict::Dead(DeadReason::Rejected),
        }
    }

    /// The dead letter that the delivery waits behind.
    pub(super) fn behind(&self) -> Option<Uuid> {
        match self {
            Self::Parked(ParkReason::Behind(event), _) => Some(*event),
            _ => None,
        }
    }

    /// The wait before the delivery is tried again by itself.
    pub(super) fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Parked(ParkReason::Retrying(after), _) => Some(*after),
            _ => None,
        }
    }
}
