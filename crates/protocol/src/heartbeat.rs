//! The heartbeat that each process publishes every second on `mesh.ops.<service>`.

use envelope::Timestamp;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::status::Rollback;

/// The state of one process. Positions are null when the NATS server could not be asked.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// Always `heartbeat`; operational events have `event`.
    pub kind: String,
    /// The name of the service.
    pub service: String,
    /// Its version.
    pub build: String,
    /// A digest of its subscriptions, equal among replicas that consume the same events.
    pub contract: String,
    /// The process; a restart gets a new id.
    pub instance: Uuid,
    /// When it started.
    pub started_at: Timestamp,
    /// Its clock now.
    pub at: Timestamp,
    /// Counts the heartbeats of the process, so that a gap shows a loss.
    pub number: u64,
    /// Null without an outbox, and before its first measurement.
    pub outbox: Option<Outbox>,
    /// Null without a database.
    pub database: Option<Reach>,
    /// Absent unless the database has recently lost committed transactions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollback: Option<Rollback>,
    /// Whether NATS answers.
    pub nats: Reach,
    /// The clock of the process minus that of the NATS server.
    pub clock_offset_ms: Option<i64>,
    /// Keys that are being handled.
    pub in_flight: u64,
    /// Messages for this service that have not been delivered.
    pub pending: Option<u64>,
    /// Messages that were delivered to any replica and are not acknowledged.
    pub unacknowledged: Option<u64>,
    /// One for each subscriber.
    pub handlers: Vec<Handler>,
    /// Operational events that the process could not publish.
    pub events_dropped: u64,
}

/// Whether a server answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reach {
    /// Whether the server answers.
    pub ok: bool,
    /// The error, if it does not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
}

/// The outbox of the service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Outbox {
    /// Events that are committed and not acknowledged; an estimate from about 100,000 on.
    pub unsent: u64,
    /// The age of the oldest, or 0.
    pub oldest_seconds: f64,
    /// Events whose retries are exhausted.
    pub failed: u64,
    /// The age of these numbers.
    pub taken_seconds_ago: f64,
    /// The last publish of this process that failed.
    pub last_error: Option<LastError>,
}

/// A failure and its time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastError {
    /// When it happened.
    pub at: Timestamp,
    /// The error's text.
    pub error: String,
}

/// One subscriber.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Handler {
    /// Its name.
    pub subscriber: String,
    /// Everything up to this stream sequence is settled or dead-lettered. A lower bound: the service has one consumer.
    pub watermark: Option<u64>,
    /// The first twenty deliveries that wait for a retry in this process, by stream sequence.
    pub retrying: Vec<Retrying>,
    /// The total number of deliveries that wait for a retry.
    pub retrying_count: u64,
    /// Parked deliveries.
    pub parked: u64,
    /// Dead deliveries.
    pub dead: u64,
}

/// A delivery that waits for a retry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retrying {
    /// The event.
    pub event_id: Uuid,
    /// Its stream sequence.
    #[serde(default)]
    pub sequence: u64,
    /// How many attempts have failed.
    pub attempt: u32,
    /// How many are allowed.
    pub attempts_max: u32,
    /// When the next one is due.
    pub next_at: Timestamp,
    /// The last failure.
    pub error: String,
}
