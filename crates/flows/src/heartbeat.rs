//! The part of a heartbeat that causes are derived from.

use envelope::Timestamp;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// One heartbeat, as far as it is needed here; `docs/formats.md` describes it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// The service.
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
    /// Every message up to this stream sequence is settled or dead-lettered.
    pub watermark: Option<u64>,
    /// The deliveries that wait for a retry.
    #[serde(default)]
    pub retrying: Vec<Retry>,
}

/// A delivery that waits for another try.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Retry {
    /// The event.
    pub event_id: Uuid,
    /// Executions that failed.
    pub attempt: u32,
    /// The most attempts that are made.
    pub attempts_max: u32,
    /// When it is tried again.
    pub next_at: Timestamp,
    /// The last failure.
    pub error: String,
}
