//! The endpoints of a service's outbox: `outbox`, `outbox.why`, `outbox.preview`, `reconcile` and `route.probe`.

use envelope::Timestamp;
use serde::{Deserialize, Serialize, Serializer};
use time::OffsetDateTime;
use time::serde::rfc3339;
use uuid::Uuid;

use crate::operation::Action;

/// Asks for the state of the [`Outbox`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct OutboxRequest {}

/// The reply of `outbox`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Outbox {
    /// Events that wait; an estimate from about 100,000 on.
    pub pending: u64,
    /// The age of the oldest, or 0.
    pub oldest_pending_seconds: f64,
    /// Events whose retries are exhausted.
    pub failed: u64,
    /// Events acknowledged within the last hour; null when counting takes too long.
    pub sent_last_hour: Option<i64>,
    /// The 16 bucket groups and their leases.
    #[serde(default)]
    pub groups: Vec<Group>,
    /// Keys whose next event has failed and is being retried.
    #[serde(default)]
    pub backing_off: Vec<BackingOff>,
    /// Events whose retries are exhausted. Later events of their keys wait behind them.
    #[serde(default)]
    pub dead: Vec<Dead>,
}

/// One bucket group.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Group {
    /// Its number.
    pub bucket_group: i16,
    /// The instance that holds its lease.
    pub owner: Option<Uuid>,
    /// That instance's name.
    pub label: Option<String>,
    /// Increases whenever the lease changes its owner.
    pub epoch: i64,
    /// By the database's clock; negative when the lease has expired.
    pub expires_in_seconds: Option<f64>,
    /// The age of its oldest event; null when none waits.
    pub oldest_pending_seconds: Option<f64>,
}

/// A key whose next event has failed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct BackingOff {
    /// The key.
    pub key: String,
    /// The event.
    pub event_id: Uuid,
    /// Failed attempts to publish it.
    pub attempts: i32,
    /// The last failure.
    pub last_error: Option<String>,
    /// The time since its commit.
    pub waiting_seconds: f64,
}

/// An event whose retries are exhausted.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Dead {
    /// Its key.
    pub key: String,
    /// The event.
    pub event_id: Uuid,
    /// Its type.
    pub event_type: String,
    /// Failed attempts to publish it.
    pub attempts: i32,
    /// The last failure.
    pub error: String,
    /// The time since its retries were exhausted.
    pub dead_for_seconds: f64,
}

/// Asks `outbox.why` for an [`Explanation`]. One of the fields is required.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WhyRequest {
    /// One event.
    pub event_id: Option<Uuid>,
    /// All unsent events of a key.
    pub key: Option<String>,
}

/// Why the events of one key are not published yet.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Explanation {
    /// Null for an unknown event: never committed here, or sent and since removed.
    pub key: Option<String>,
    /// The lease of the key's bucket group.
    pub lease: Option<Lease>,
    /// The events, in order.
    #[serde(rename = "facts")]
    pub events: Vec<Event>,
}

/// The lease of a bucket group.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Lease {
    /// The group.
    pub bucket_group: i16,
    /// The instance that holds it.
    pub owner: Option<Uuid>,
    /// That instance's name.
    pub label: Option<String>,
    /// Negative when the lease has expired; null when it has no owner.
    pub expires_in_seconds: Option<f64>,
}

/// One event on its way to the stream.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Event {
    /// The event.
    pub event_id: Uuid,
    /// Its type.
    pub event_type: String,
    /// Which table holds it.
    pub place: Place,
    /// The reason why it is not published yet.
    pub cause: Cause,
    /// The event that has to be published first.
    pub held_by: Option<Uuid>,
    /// Failed attempts to publish it.
    pub attempts: i32,
    /// The last failure.
    pub last_error: Option<String>,
    /// From its commit until now, or until it was sent.
    pub waiting_seconds: f64,
    /// Its stream sequence, once it is sent.
    pub stream_sequence: Option<i64>,
}

/// The table that holds an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Place {
    /// The event waits to be published.
    Outbox,
    /// Its retries are exhausted.
    Dead,
    /// The stream has acknowledged it.
    Sent,
    /// A table that only a newer service knows.
    #[serde(other)]
    Unknown,
}

/// The reason why an event is not published yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// It is published: the stream has it.
    Sent,
    /// Its retries are exhausted; `outbox.retry` puts it back.
    GivenUp,
    /// An earlier event of its key has exhausted its retries.
    BehindGivenUp,
    /// An earlier event of its key is still waiting.
    Behind,
    /// No relay holds the lease of its bucket group.
    NobodyPublishes,
    /// Its last publish was refused, and it is being retried.
    BackingOff,
    /// Nothing blocks it: it is the next event of its key.
    Next,
    /// A cause that a newer service knows.
    #[serde(other)]
    Unknown,
}

/// Asks `outbox.preview` for the events that match every given field.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct RetryFilter {
    /// One event.
    pub event_id: Option<Uuid>,
    /// The events of one key.
    pub key: Option<String>,
    /// The events of one type.
    pub event_type: Option<String>,
}

/// The exact set of events that `outbox.retry` would put back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetryPreview {
    /// Always [`Action::Retry`].
    pub action: Action,
    /// Starts the operation on exactly this set; null when the set is empty.
    pub token: Option<Uuid>,
    /// How long the token is valid.
    #[serde(default)]
    pub valid_seconds: u32,
    /// The size of the set.
    pub eligible: usize,
    /// In the set without being selected, because they precede a selected one of their key.
    pub included: usize,
    /// Whether the filter matches more than one operation takes.
    pub more: bool,
}

/// Asks `reconcile` to compare the sent events with the stream. The reply is a [`Reconciliation`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReconcileRequest {
    /// False only reads the last result.
    #[serde(default = "yes")]
    pub run: bool,
}

const fn yes() -> bool {
    true
}

/// The last comparison of the sent events with the stream.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Reconciliation {
    /// `never`, `waiting` for a requested one, `running` or `done`.
    pub state: String,
    /// When a comparison was requested, until it begins.
    #[serde(default, serialize_with = "timestamp", deserialize_with = "rfc3339::option::deserialize")]
    pub requested_at: Option<OffsetDateTime>,
    /// Everything sent before this was in the stream, or was published again.
    #[serde(default, serialize_with = "timestamp", deserialize_with = "rfc3339::option::deserialize")]
    pub verified_at: Option<OffsetDateTime>,
    /// Its age by the database's clock.
    pub verified_seconds_ago: Option<f64>,
    /// When the stream that was last seen was created.
    #[serde(default, serialize_with = "timestamp", deserialize_with = "rfc3339::option::deserialize")]
    pub stream_created: Option<OffsetDateTime>,
    /// That stream's last sequence.
    pub last_sequence: Option<i64>,
    /// The trigger of the last comparison.
    pub cause: Option<String>,
    /// When it started.
    #[serde(default, serialize_with = "timestamp", deserialize_with = "rfc3339::option::deserialize")]
    pub started_at: Option<OffsetDateTime>,
    /// When it finished.
    #[serde(default, serialize_with = "timestamp", deserialize_with = "rfc3339::option::deserialize")]
    pub finished_at: Option<OffsetDateTime>,
    /// Events that it has compared so far.
    pub checked: i64,
    /// Of those, the ones that the stream had lost.
    pub lost: i64,
    /// Of those, the ones that were put back into the outbox.
    pub republished: i64,
    /// The same over all comparisons.
    #[serde(default)]
    pub republished_total: i64,
    /// Why it could not finish.
    pub error: Option<String>,
    /// The database's clock when this was read. It is not sent.
    #[serde(skip, default = "epoch")]
    pub now: OffsetDateTime,
}

const fn epoch() -> OffsetDateTime {
    OffsetDateTime::UNIX_EPOCH
}

/// Serialises an instant in the format of event headers.
fn timestamp<S: Serializer>(instant: &Option<OffsetDateTime>, serializer: S) -> Result<S::Ok, S::Error> {
    instant.map(Timestamp::from_offset).serialize(serializer)
}

/// Has the service commit an event that has no subscribers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct ProbeRequest {}

/// The reply of `route.probe`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probed {
    /// The event to look for in the stream.
    pub event_id: Uuid,
}
