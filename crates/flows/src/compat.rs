//! The released types and names that [`causes`] and the field's words have replaced.
#![expect(clippy::disallowed_types, reason = "the released types are defined here")]

use std::fmt;

use control::explain::Blocker;
use control::subscriber::PAUSED;
use envelope::Timestamp;
use serde::{Serialize, Serializer};
use uuid::Uuid;

use crate::causes::{self, PARKED};
use crate::event::any_of_service;
use crate::{RecordedEvent, TimelineEvent};

/// Declares [`Cause`] and its conversions, from the variants that it shares with the complete enum.
macro_rules! causes {
    ($($variant:ident $({ $($field:ident: $type:ty),* })?,)*) => {
        /// Programs match on this enum exhaustively, so it has a pause as a dead letter with the reason `paused`.
        #[derive(Debug, Clone, PartialEq, Serialize)]
        #[serde(tag = "cause", rename_all = "snake_case")]
        pub enum Cause {
            $($variant $({ $($field: $type),* })?,)*
        }

        impl From<causes::Cause> for Cause {
            fn from(cause: causes::Cause) -> Self {
                match cause {
                    causes::Cause::Paused { subscriber, event_id, pause: error } => {
                        Self::DeadLetter { subscriber, event_id, state: PARKED.into(), reason: PAUSED.into(), error }
                    }
                    $(causes::Cause::$variant $({ $($field),* })? => Self::$variant $({ $($field),* })?,)*
                }
            }
        }

        impl Cause {
            fn complete(&self) -> causes::Cause {
                match self.clone() {
                    Self::DeadLetter { subscriber, event_id, reason, error, .. } if reason == PAUSED => {
                        causes::Cause::Paused { subscriber, event_id, pause: error }
                    }
                    $(Self::$variant $({ $($field),* })? => causes::Cause::$variant $({ $($field),* })?,)*
                }
            }
        }
    };
}

causes! {
    NotPublished { event_type: String, waiting_seconds: f64, error: Option<String>, given_up: bool },
    NotReached { subscriber: String, pending: Option<u64> },
    SubscriberDown,
    Retrying { subscriber: String, attempt: u32, attempts_max: Option<u32>, next_at: Option<Timestamp>, error: String },
    ParkedBehind { subscriber: String, behind: Uuid },
    DeadLetter { subscriber: String, event_id: Uuid, state: String, reason: String, error: String },
    NothingEmitted { subscriber: String, reason: Option<String> },
    NoSubscriber { actions: Vec<String> },
    Unknown { missing: String },
}

impl Cause {
    pub const CODES: [&str; 9] = *causes::Cause::CODES.first_chunk().expect("the released codes come first");

    pub fn codes() -> Vec<&'static str> {
        causes::Cause::CODES.to_vec()
    }

    pub fn code(&self) -> &'static str {
        self.complete().code()
    }

    pub fn subscriber(&self) -> Option<&str> {
        match self {
            Self::NotReached { subscriber, .. }
            | Self::Retrying { subscriber, .. }
            | Self::ParkedBehind { subscriber, .. }
            | Self::DeadLetter { subscriber, .. }
            | Self::NothingEmitted { subscriber, .. } => Some(subscriber),
            _ => None,
        }
    }

    pub fn error(&self) -> Option<&str> {
        match self {
            Self::Retrying { error, .. } | Self::DeadLetter { error, .. } => Some(error),
            Self::NotPublished { error, .. } => error.as_deref(),
            _ => None,
        }
    }

    pub fn rank(&self) -> u8 {
        self.complete().rank()
    }

    pub fn signature(&self) -> String {
        self.complete().signature()
    }

    pub fn needs_a_person(&self) -> bool {
        self.complete().needs_a_person()
    }

    pub fn needs_a_person_behind(&self, blocker: Option<&Blocker>) -> bool {
        self.complete().needs_a_person_behind(blocker)
    }

    pub fn text_behind(&self, service: &str, blocker: Option<&Blocker>) -> String {
        self.complete().text_behind(service, blocker)
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.complete().fmt(f)
    }
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Why {
    pub service: String,
    pub expect: Vec<String>,
    #[serde(flatten, serialize_with = "as_complete")]
    pub cause: Cause,
}

fn as_complete<S: Serializer>(cause: &Cause, serializer: S) -> Result<S::Ok, S::Error> {
    cause.complete().serialize(serializer)
}

impl fmt::Display for Why {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", any_of_service(&self.expect, &self.service), self.cause)
    }
}

impl RecordedEvent {
    #[doc(hidden)]
    pub fn fact(&self) -> String {
        self.qualified_name()
    }

    #[doc(hidden)]
    pub fn speaker(&self) -> &str {
        self.publisher()
    }
}

impl TimelineEvent {
    #[doc(hidden)]
    pub fn fact(&self) -> &str {
        self.qualified_name()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pause_keeps_its_released_variant_and_json() {
        let (subscriber, event_id, pause) = ("ship".to_owned(), Uuid::nil(), "paused by ann".to_owned());
        let found = crate::Diagnosis::new("shop", Vec::new(), causes::Cause::Paused { subscriber, event_id, pause });
        let released = json!({
            "service": "shop", "expect": [], "cause": "paused", "subscriber": "ship", "event_id": event_id,
            "state": "parked", "reason": "paused", "error": "paused by ann",
        });
        assert_eq!(json!(found), released);
        assert_eq!(json!(found.why), released);
        assert!(matches!(&found.why.cause, Cause::DeadLetter { reason, .. } if reason == "paused"));
        assert_eq!(found.why.cause.to_string(), "paused: ship is paused by ann");
    }
}
