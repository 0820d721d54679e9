//! The endpoint `explain`: what a tool needs from a service to say why a flow is stuck.

use envelope::Timestamp;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The most events and keys in one request.
pub const ASKED_MAX: usize = 500;

/// The reason of a `handled` delivery whose program, behind a sidecar, failed although its claim was committed.
pub const FAILED_AFTER_CLAIM: &str = "failed_after_claim";

/// Asks for the delivery state of some events, and for the unpublished events of some keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ExplainRequest {
    /// Events that the service may have consumed.
    pub events: Vec<Uuid>,
    /// Keys for which it may have events in its outbox. Each also stands for the flow that starts from it.
    pub keys: Vec<String>,
}

/// The reply.
///
/// Its lists are read in the order in which work moves: deliveries, scheduled events, the outbox. So an event that a
/// handled delivery has published is in a complete reply, or was in the stream before the reply was sent.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ExplainReply {
    /// Every known delivery of the events. One that is missing has not begun.
    pub deliveries: Vec<Delivered>,
    /// The parked deliveries of the events that wait for an earlier one of their key.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub blocked: Vec<Blocked>,
    /// The latest redrives of the events, oldest first. Only a service with a database reports them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub redrives: Vec<Redrive>,
    /// Events that are scheduled in the keys' flows.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub scheduled: Vec<Scheduled>,
    /// Events of the keys, and of their flows, that are committed and not yet in the stream.
    pub unpublished: Vec<Unpublished>,
    /// The open joins of the saga states that have one of the keys, or that a step for one of the events has used.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub joins: Vec<OpenJoin>,
    /// Whether `scheduled` and `unpublished` have all events of the flows. They may be cut at a limit.
    pub is_complete: bool,
}

/// An operator's redrive of one dead letter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Redrive {
    /// The event.
    pub event_id: Uuid,
    /// The subscriber.
    pub subscriber: String,
    /// The attempts that had failed before. Release 0.3.0 has not recorded them.
    pub attempts: Option<i32>,
    /// The error of the last of them.
    pub error: Option<String>,
    /// `redriven` or `failed`.
    pub outcome: String,
    /// When it ended.
    pub at: Timestamp,
    /// The operator.
    pub who: String,
    /// The operator's reason.
    pub because: String,
}

/// A join in a saga's state that still waits for some of its parts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenJoin {
    /// The saga's name.
    pub saga: String,
    /// The key of the state.
    pub key: String,
    /// Those of the request's events whose steps have used the state.
    pub events: Vec<Uuid>,
    /// The first few parts without an answer. A join in a personal field names none.
    pub open: Vec<String>,
    /// The number of parts that have answered.
    pub answered: usize,
    /// The number of all parts.
    pub total: usize,
}

/// A parked delivery that waits for an earlier one of its key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blocked {
    /// The event.
    pub event_id: Uuid,
    /// The subscriber.
    pub subscriber: String,
    /// The first of the deliveries that it waits for.
    pub blocker: Blocker,
}

/// The delivery that blocks a key. It may be another subscriber's, and of another flow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blocker {
    /// Its id among the service's dead letters; null for a retry that is not parked.
    pub id: Option<i64>,
    /// Its subscriber.
    pub subscriber: String,
    /// Its event.
    pub event_id: Uuid,
    /// The event's type, with its major version.
    pub event_type: String,
    /// The event's flow, if its headers can be read.
    pub flow_id: Option<Uuid>,
    /// Why it has not been handled: [`Blocker::DEAD`], [`Blocker::RETRYING`], [`Blocker::POSTPONED`] or
    /// [`PAUSED`](crate::subscriber::PAUSED).
    pub why: String,
}

impl Blocker {
    /// It needs a redrive or a discard.
    pub const DEAD: &str = "dead";
    /// It has failed, and is tried again.
    pub const RETRYING: &str = "retrying";
    /// It has not failed, and waits for its turn, or for a replica that has its subscriber.
    pub const POSTPONED: &str = "postponed";
}

/// An event that is scheduled and not yet published.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scheduled {
    /// Its flow.
    pub flow_id: Uuid,
    /// `<domain>.<event>`.
    pub event: String,
    /// Its key.
    pub key: String,
    /// When it is published.
    pub due_at: Timestamp,
    /// The event whose handler scheduled it.
    pub caused_by: Option<Uuid>,
    /// That handler, as `<service>/<name>@<build>`.
    pub emitter: String,
}

/// The state of one event for one subscriber.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivered {
    /// The event.
    pub event_id: Uuid,
    /// The subscriber.
    pub subscriber: String,
    /// `handled`, `no_effect`, `retrying`, `parked`, `dead` or `discarded`.
    pub state: String,
    /// Why, as a code; null for `retrying`, and for `handled` unless it is [`FAILED_AFTER_CLAIM`].
    pub reason: Option<String>,
    /// The last failure.
    pub error: Option<String>,
    /// How often the handler ran without settling it.
    pub attempts: Option<i32>,
    /// The event of the delivery that blocks its key.
    pub behind: Option<Uuid>,
}

/// An event in the outbox.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Unpublished {
    /// The event.
    #[serde(default)]
    pub event_id: Uuid,
    /// Its type.
    pub event_type: String,
    /// Its key.
    pub key: String,
    /// Whether the relay has exhausted its retries.
    pub dead: bool,
    /// Failed attempts to publish it.
    #[serde(default)]
    pub attempts: i32,
    /// The last failure.
    pub error: Option<String>,
    /// The time since its commit.
    pub waiting_seconds: f64,
    /// The flow that has published it; for the first event of a linked flow, the flow that starts that one. None if its header
    /// cannot be read.
    pub flow_id: Option<Uuid>,
    /// The event that caused it.
    pub caused_by: Option<Uuid>,
}
