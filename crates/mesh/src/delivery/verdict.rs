//! The outcome of one delivery to one subscriber.

use std::fmt::Debug;
use std::time::Duration;

use uuid::Uuid;

use crate::handler::subscriber::Handled;

/// The outcome of one delivery. Each kind is counted separately.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// Committed: the inbox row, the handler's changes and the events that it published.
    Handled,
    /// Committed, and the handler compensated a business effect.
    Compensated(&'static str),
    /// Committed, and the handler decided to change nothing, for this reason.
    NoEffect(&'static str),
    /// Settled by an earlier delivery.
    Duplicate,
    /// No subscriber of this service consumes the event type, or the subscriber gets the event in another major version.
    Foreign,
    /// Not settled; try again after the delay.
    Retry(Retry),
    /// Parked with its raw bytes until an operator, a deployment or an earlier event releases it.
    Parked(ParkReason),
    /// Failed permanently, and dead-lettered with its raw bytes.
    Dead(DeadReason),
}

/// Why and when a delivery runs again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Retry {
    /// The wait before the next execution.
    pub after: Duration,
    /// The reason for the retry.
    pub cause: RetryCause,
}

/// The reason why a delivery is retried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetryCause {
    /// The handler failed, panicked, or took too long; an attempt is used up.
    Failure,
    /// The database, or something else that every delivery needs, could not be reached; no attempt is used up.
    Outage,
    /// This build does not read the event's version, and a build or a version may be about to come; no attempt is used up.
    NewerVersion,
    /// An execution that timed out, or one in another process, is still running; or this delivery is a suspected poison
    /// message (it was interrupted repeatedly) and another one is running. No attempt is used up.
    Running,
}

/// Why a delivery was parked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ParkReason {
    /// It cannot be decoded; the code says what is wrong (`malformed`, `bad_body` ...).
    Undecodable(&'static str),
    /// Its version is newer than this build, for longer than the configured window.
    NewerVersion,
    /// An earlier event with the same key is parked or dead for this subscriber.
    Behind(Uuid),
    /// The flow exceeded the hop limit.
    Loop,
    /// It has attempts left and is retried after this delay. The delay is too long to hold it in the process, or too many
    /// other deliveries are waiting there for a retry, or the delivery was postponed without failing.
    Retrying(Duration),
}

/// Why a delivery failed permanently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeadReason {
    /// The handler rejected the event: a retry cannot help.
    Rejected,
    /// Every attempt failed.
    AttemptsExhausted,
    /// An earlier event had the same id and other content.
    IdConflict,
    /// A later event of its key was handled while no replica had its subscriber.
    Overtaken,
    /// A program committed its claim without its work, and did not report success.
    ClaimedAlone,
    /// A program committed its claim, and answered with events that cannot be part of that commit.
    EventsInReply,
}

impl Verdict {
    /// The verdict labels that a subscriber's deliveries can have.
    pub(crate) const LABELS: [&'static str; 6] = ["handled", "no_effect", "duplicate", "retry", "parked", "dead"];

    /// The value of the `verdict` label.
    #[must_use]
    pub fn label(&self) -> &'static str {
        match self {
            Self::Handled | Self::Compensated(_) => "handled",
            Self::NoEffect(_) => "no_effect",
            Self::Duplicate => "duplicate",
            Self::Foreign => "foreign",
            Self::Retry(_) => "retry",
            Self::Parked(_) => "parked",
            Self::Dead(_) => "dead",
        }
    }

    /// The detail that is logged with the label.
    #[must_use]
    pub fn detail(&self) -> &'static str {
        match self {
            Self::NoEffect(reason) | Self::Compensated(reason) => reason,
            Self::Parked(reason) => reason.code(),
            Self::Dead(reason) => reason.code(),
            Self::Retry(retry) => retry.cause.code(),
            Self::Handled | Self::Duplicate | Self::Foreign => "",
        }
    }

    /// Whether the handler ran and committed in this delivery.
    pub(crate) fn is_handled(&self) -> bool {
        matches!(self, Self::Handled | Self::Compensated(_) | Self::NoEffect(_))
    }

    /// Whether the message needs no further delivery for this subscriber.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        !matches!(self, Self::Retry(_))
    }
}

impl From<Handled> for Verdict {
    /// The verdict of a handler that committed.
    fn from(handled: Handled) -> Self {
        match handled {
            Handled::Effect => Self::Handled,
            Handled::Compensated(action) => Self::Compensated(action),
            Handled::NoEffect(reason) => Self::NoEffect(reason),
        }
    }
}

impl RetryCause {
    /// The code in logs.
    #[must_use]
    pub fn code(self) -> &'static str {
        match self {
            Self::Failure => "failure",
            Self::Outage => "outage",
            Self::NewerVersion => "newer_version",
            Self::Running => "running",
        }
    }
}

impl ParkReason {
    /// The code stored with the dead letter.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Undecodable(code) => code,
            Self::NewerVersion => "newer_version",
            Self::Behind(_) => "behind",
            Self::Loop => "loop",
            Self::Retrying(_) => "retrying",
        }
    }
}

impl DeadReason {
    /// The code stored with the dead letter.
    #[must_use]
    pub fn code(self) -> &'static str {
        match self {
            Self::Rejected => "rejected",
            Self::AttemptsExhausted => "attempts_exhausted",
            Self::IdConflict => "id_conflict",
            Self::Overtaken => "overtaken",
            Self::ClaimedAlone => "claimed_alone",
            Self::EventsInReply => "events_in_reply",
        }
    }
}

/// The store or another dependency is unavailable, so the delivery's state is unknown. Holds the underlying error text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Outage(pub(crate) String);
