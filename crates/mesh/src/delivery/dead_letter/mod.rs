//! Dead-letter types and the rules that both stores follow. No I/O.

use std::time::Duration;

use envelope::RawMessage;
use uuid::Uuid;

pub(crate) mod plan;
pub(crate) mod refusal;
pub(crate) mod signature;

/// The reason of a dead letter that an operator must resolve after a database rollback.
pub(crate) const DIVERGED: &str = "diverged";

/// The stored fields of a dead letter.
#[derive(Debug, Clone)]
pub(crate) struct DeadLetter<'a> {
    pub(crate) subscriber: &'a str,
    pub(crate) event_id: Uuid,
    pub(crate) event_type: &'a str,
    pub(crate) key: &'a str,
    pub(crate) correlation_id: Option<Uuid>,
    pub(crate) state: State,
    pub(crate) reason: &'a str,
    pub(crate) detail: &'a str,
    pub(crate) attempts: u32,
    pub(crate) behind: Option<Uuid>,
    /// The delay before the automatic retry.
    pub(crate) retry_after: Option<Duration>,
    /// See [`queue`](super::queue).
    pub(crate) is_queued: bool,
    /// Whether later events of its key join the queue behind it. It stays in its subscriber's backlog, so that the retries of a
    /// failing subscriber do not slow the queue.
    pub(crate) holds_key: bool,
    /// See [`Fairness::tenant`](crate::Fairness::tenant).
    pub(crate) tenant: Option<i64>,
    pub(crate) raw: &'a RawMessage,
    pub(crate) stream_sequence: u64,
    pub(crate) build: &'a str,
}

/// Whether the delivery waits for something to change, or has failed permanently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    Parked,
    Dead,
}

impl State {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Parked => "parked",
            Self::Dead => "dead",
        }
    }
}
