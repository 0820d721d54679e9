//! The part of a heartbeat that causes are derived from.

use envelope::Timestamp;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// One heartbeat, as far as it is needed here; `docs/operations-events.md` describes it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// Who.
    pub service: String,
    /// Which process of it.
    pub instance: Uuid,
    /// Messages for the service that were not delivered yet.
    pub pending: Option<u64>,
    /// Its subscribers.
    #[serde(default)]
    pub handlers: Vec<Handler>,
}

/// One subscriber of a heartbeat.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Handler {
    /// Its name.
    pub subscriber: String,
    /// Every message up to this stream sequence is settled or kept.
    pub watermark: Option<u64>,
    /// What waits for another try.
    #[serde(default)]
    pub retrying: Vec<Retry>,
}

/// A delivery that waits for another try.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Retry {
    /// The fact.
    pub event_id: Uuid,
    /// Executions that failed.
    pub attempt: u32,
    /// After so many it is given up.
    pub attempts_max: u32,
    /// When it is tried again.
    pub next_at: Timestamp,
    /// The last failure.
    pub error: String,
}
