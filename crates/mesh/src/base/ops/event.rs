//! The operational events that a service reports.

use serde::Serialize;
use uuid::Uuid;

/// An operational event, as documented in `docs/formats.md`.
///
/// It is a notification for people and tools, not a domain event. It may be lost, so nothing may depend on it.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(tag = "event")]
pub enum OpsEvent {
    /// A delivery failed permanently or cannot be decoded, and was dead-lettered with its raw bytes.
    DeadLettered {
        /// The subscriber that should have handled the event.
        subscriber: String,
        /// The event's id; derived from the bytes when it has no readable id.
        event_id: Uuid,
        /// `<domain>.<event>.v<major>`, or the subject when the type cannot be read.
        event_type: String,
        /// The event's key. Later events with this key wait, for this subscriber.
        key: String,
        /// The flow, when it can be read.
        flow_id: Option<Uuid>,
        /// The stream sequence.
        sequence: u64,
        /// `parked` or `dead`.
        state: &'static str,
        /// The reason, as a code.
        reason: String,
        /// The reason, as text.
        detail: String,
        /// The number of attempts made.
        attempts: u32,
    },
    /// A delivery was parked behind an earlier dead letter with the same key.
    ParkedOutOfOrder {
        /// The subscriber that should have handled the event.
        subscriber: String,
        /// The event's id.
        event_id: Uuid,
        /// `<domain>.<event>.v<major>`.
        event_type: String,
        /// The key of both events.
        key: String,
        /// The flow, when it can be read.
        flow_id: Option<Uuid>,
        /// The stream sequence.
        sequence: u64,
        /// The id of the earlier event.
        behind: Option<Uuid>,
    },
    /// A dead letter was redriven and settled.
    Redriven {
        /// The subscriber that handled the event.
        subscriber: String,
        /// The event's id.
        event_id: Uuid,
        /// The redrive operation; `None` when the event automatically followed an earlier one with the same key.
        operation: Option<Uuid>,
    },
    /// A dead letter was redriven and failed again.
    RedriveFailed {
        /// The subscriber that should have handled the event.
        subscriber: String,
        /// The event's id.
        event_id: Uuid,
        /// The redrive operation; `None` when the event automatically followed an earlier one with the same key.
        operation: Option<Uuid>,
        /// The error.
        error: String,
    },
    /// Events were redelivered to a subscriber that had already settled them.
    DuplicateIgnored {
        /// The subscriber.
        subscriber: String,
        /// The number of duplicates since the last heartbeat.
        count: u64,
    },
    /// A handler decided to change nothing.
    SkippedByRule {
        /// The subscriber.
        subscriber: String,
        /// The reason that the handler returned.
        reason: String,
        /// The number of such deliveries since the last heartbeat.
        count: u64,
    },
    /// The stream lost an event that it had acknowledged. The event is back in the outbox, to be republished with the same id.
    Republished {
        /// The event's id.
        event_id: Uuid,
        /// `<domain>.<event>.v<major>`.
        event_type: String,
        /// Its key.
        key: String,
        /// The stream sequence that the event had.
        lost_sequence: u64,
    },
    /// Events have been pending in the outbox for too long. Reported once at the start of each stall.
    RelayStalled {
        /// The age of the oldest pending event, in seconds.
        oldest_seconds: f64,
        /// The number of pending events.
        unsent: u64,
        /// The last failure of a publish, if there was one.
        last_error: Option<String>,
    },
    /// The stream was replaced, or its last sequence went backwards.
    StreamRollbackSeen {
        /// The stream's last sequence at the previous check.
        last_sequence_before: u64,
        /// Its last sequence now.
        last_sequence: u64,
        /// Whether the stream was recreated.
        created_anew: bool,
    },
}

impl OpsEvent {
    /// [`OpsEvent::Redriven`]
    pub(crate) fn redriven(subscriber: &str, event_id: Uuid, operation: Option<Uuid>) -> Self {
        Self::Redriven { subscriber: subscriber.to_owned(), event_id, operation }
    }

    /// [`OpsEvent::RedriveFailed`]
    pub(crate) fn redrive_failed(subscriber: &str, event_id: Uuid, operation: Option<Uuid>, error: &str) -> Self {
        Self::RedriveFailed { subscriber: subscriber.to_owned(), event_id, operation, error: error.to_owned() }
    }

    /// Its name in JSON.
    pub fn name(&self) -> &'static str {
        match self {
            Self::DeadLettered { .. } => "DeadLettered",
            Self::ParkedOutOfOrder { .. } => "ParkedOutOfOrder",
            Self::Redriven { .. } => "Redriven",
            Self::RedriveFailed { .. } => "RedriveFailed",
            Self::DuplicateIgnored { .. } => "DuplicateIgnored",
            Self::SkippedByRule { .. } => "SkippedByRule",
            Self::Republished { .. } => "Republished",
            Self::RelayStalled { .. } => "RelayStalled",
            Self::StreamRollbackSeen { .. } => "StreamRollbackSeen",
        }
    }
}
