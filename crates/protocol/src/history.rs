//! Asks the endpoint `operation.show` what operators have done with dead letters, which a redrive removes.

use envelope::Timestamp;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The most entries in a [`History`].
pub const ENTRIES_MAX: u16 = 100;

/// Asks for a [`History`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HistoryRequest {
    /// The dead letters to report on.
    pub history_of: Subject,
}

/// The ways to name dead letters that may be gone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    /// One, by its id.
    Letter(i64),
    /// Those of these events.
    Events(Vec<Uuid>),
    /// The members of an operation.
    Operation(Uuid),
}

/// The reply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// The latest operation first, and its members in their order. Those that are not done yet are left out.
    pub entries: Vec<Entry>,
}

/// The end of one dead letter in one redrive or discard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The dead letter.
    pub id: i64,
    /// Its event.
    pub event_id: Uuid,
    /// Its subscriber.
    pub subscriber: String,
    /// The attempts that had failed before: 0 if it only waited behind another, and null if that is not recorded.
    pub attempts: Option<i32>,
    /// The error of the last of them.
    pub error: Option<String>,
    /// `redriven`, `discarded`, `failed`, `settled`, `waits` or `refused`. A service without a database records only the first
    /// troubles of an operation one by one, so it may have to say `unknown`.
    pub outcome: String,
    /// When it ended.
    pub at: Timestamp,
    /// The operator.
    pub who: String,
    /// The operator's reason.
    pub because: String,
}
