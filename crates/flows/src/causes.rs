//! The reasons why a step of a flow may be open.

mod text;

use envelope::Timestamp;
use protocol::explain::FAILED_AFTER_CLAIM;
use protocol::subscriber::PAUSED;
use serde::Serialize;
use uuid::Uuid;

use crate::summary::signature;

/// The reason why a step is open.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(tag = "cause", rename_all = "snake_case")]
#[non_exhaustive]
pub enum Cause {
    /// The handler ran, and its event waits in the outbox.
    NotPublished {
        /// `<domain>.<event>.v<major>`.
        event_type: String,
        /// For how long.
        waiting_seconds: f64,
        /// The last failure of the relay.
        error: Option<String>,
        /// Whether the relay has exhausted its retries.
        given_up: bool,
    },
    /// The delivery is in flight: the subscriber has not received the event, or is handling it.
    NotReached {
        /// The subscriber.
        subscriber: String,
        /// The service's backlog, if it reports one.
        pending: Option<u64>,
    },
    /// No process of the service answers.
    SubscriberDown,
    /// The subscriber failed and tries again.
    Retrying {
        /// The subscriber.
        subscriber: String,
        /// Executions that failed.
        attempt: u32,
        /// The most attempts that it makes, if it reports that.
        attempts_max: Option<u32>,
        /// The time of the next attempt, if it reports that.
        next_at: Option<Timestamp>,
        /// The last failure.
        error: String,
    },
    /// The delivery is parked behind an earlier one of the same key.
    ParkedBehind {
        /// The subscriber.
        subscriber: String,
        /// The earlier event.
        behind: Uuid,
    },
    /// The delivery was dead-lettered.
    DeadLetter {
        /// The subscriber.
        subscriber: String,
        /// The event that it did not handle.
        event_id: Uuid,
        /// `parked`, `dead` or `discarded`.
        state: String,
        /// The reason, as a code.
        reason: String,
        /// The last error.
        error: String,
    },
    /// The delivery is parked because its subscriber is paused.
    Paused {
        /// The subscriber.
        subscriber: String,
        /// The event that waits.
        event_id: Uuid,
        /// The operator and the reason of the pause, in words.
        pause: String,
    },
    /// The subscriber handled it and published nothing.
    NothingEmitted {
        /// The subscriber.
        subscriber: String,
        /// The reason, if it gave one.
        reason: Option<String>,
    },
    /// No subscriber of the service publishes the expected event in reaction to the events so far.
    NoSubscriber {
        /// Requests and timers of the service that may publish it.
        actions: Vec<String>,
    },
    /// The evidence does not decide it.
    Unknown {
        /// The evidence that is missing.
        missing: String,
    },
}

impl Cause {
    /// Every value of [`Cause::code`].
    pub const CODES: &[&str] = &[
        "not_published",
        "not_reached",
        "subscriber_down",
        "retrying",
        "parked_behind",
        "dead_letter",
        "nothing_emitted",
        "no_subscriber",
        "unknown",
        PAUSED,
    ];

    /// Its name in JSON, filters and metrics.
    pub fn code(&self) -> &'static str {
        match self {
            Self::NotPublished { .. } => "not_published",
            Self::NotReached { .. } => "not_reached",
            Self::SubscriberDown => "subscriber_down",
            Self::Retrying { .. } => "retrying",
            Self::ParkedBehind { .. } => "parked_behind",
            Self::DeadLetter { .. } => "dead_letter",
            Self::Paused { .. } => PAUSED,
            Self::NothingEmitted { .. } => "nothing_emitted",
            Self::NoSubscriber { .. } => "no_subscriber",
            Self::Unknown { .. } => "unknown",
        }
    }

    /// The subscriber that it is about.
    pub fn subscriber(&self) -> Option<&str> {
        match self {
            Self::NotReached { subscriber, .. }
            | Self::Retrying { subscriber, .. }
            | Self::ParkedBehind { subscriber, .. }
            | Self::DeadLetter { subscriber, .. }
            | Self::Paused { subscriber, .. }
            | Self::NothingEmitted { subscriber, .. } => Some(subscriber),
            _ => None,
        }
    }

    /// The last error of the handler or the relay, or the words of a pause.
    pub fn error(&self) -> Option<&str> {
        match self {
            Self::Retrying { error, .. } | Self::DeadLetter { error, .. } => Some(error),
            Self::Paused { pause, .. } => Some(pause),
            Self::NotPublished { error, .. } => error.as_deref(),
            _ => None,
        }
    }

    /// Orders causes, with the greatest obstacle lowest.
    pub fn rank(&self) -> u8 {
        match self {
            Self::DeadLetter { .. } | Self::Paused { .. } => 0,
            Self::ParkedBehind { .. } => 1,
            Self::Retrying { .. } => 2,
            Self::NotPublished { .. } => 3,
            Self::SubscriberDown => 4,
            Self::NotReached { .. } => 5,
            // A handler that published nothing on purpose explains less than one that gave no reason.
            Self::NothingEmitted { reason: None, .. } => 6,
            Self::NothingEmitted { reason: Some(reason), .. } if reason == FAILED_AFTER_CLAIM => 6,
            Self::NothingEmitted { reason: Some(_), .. } => 7,
            Self::NoSubscriber { .. } => 8,
            Self::Unknown { .. } => 9,
        }
    }

    /// The text that like causes share: the code, the subscriber, and the error without its numbers and ids.
    pub fn signature(&self) -> String {
        let detail = match self {
            Self::NotPublished { given_up, error, .. } => {
                format!("{given_up} {}", error.as_deref().unwrap_or_default())
            }
            Self::Retrying { error, .. } => error.clone(),
            Self::DeadLetter { reason, error, .. } => format!("{reason} {error}"),
            Self::Paused { pause, .. } => format!("{PAUSED} {pause}"),
            Self::NothingEmitted { reason, .. } => reason.clone().unwrap_or_default(),
            Self::NoSubscriber { actions } => actions.join(","),
            Self::Unknown { missing } => missing.clone(),
            Self::NotReached { .. } | Self::SubscriberDown | Self::ParkedBehind { .. } => String::new(),
        };
        format!("{} {} {}", self.code(), self.subscriber().unwrap_or_default(), signature(&detail))
    }

    /// Whether it holds even when the evidence is incomplete. The other causes are inferred from what is absent.
    pub(crate) fn is_certain(&self) -> bool {
        matches!(
            self,
            Self::DeadLetter { .. } | Self::Paused { .. } | Self::ParkedBehind { .. } | Self::Retrying { .. }
        )
    }

    /// Whether a delivery or an outbox row has failed for good.
    pub(crate) fn has_failed(&self) -> bool {
        matches!(self, Self::DeadLetter { .. } | Self::NotPublished { given_up: true, .. })
    }

    /// Whether the flow stays blocked until an operator acts.
    pub fn needs_a_person(&self) -> bool {
        self.has_failed() || matches!(self, Self::Paused { .. } | Self::ParkedBehind { .. })
    }
}
