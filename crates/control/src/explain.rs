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
    /// Keys for which it may have events in its outbox.
    pub keys: Vec<String>,
}

/// The reply.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Explained {
    /// Every known delivery of the events. One that is missing has not begun.
    pub deliveries: Vec<Delivered>,
    /// Events of the keys that are committed and not yet in the stream.
    pub unpublished: Vec<Unpublished>,
    /// Events that are scheduled in the flows that start from the keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub scheduled: Vec<Scheduled>,
}

/// An event that is scheduled and not yet published.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scheduled {
    /// Its flow.
    pub flow_id: Uuid,
    /// `<domain>.<event>`.
    pub event: String,
    /// When it is published.
    pub due_at: Timestamp,
    /// The event whose handler scheduled it.
    pub caused_by: Option<Uuid>,
    /// That handler, as `<service>/<name>@<build>`.
    pub emitter: String,
}

impl Scheduled {
    /// Sets the reason `scheduled` on the delivery that scheduled this event, so that its lack of output is not reported as a
    /// bug.
    pub fn explain(&self, deliveries: &mut [Delivered]) {
        let name = self.emitter.split(['/', '@']).nth(1);
        let is_it = |it: &&mut Delivered| Some(it.event_id) == self.caused_by && Some(it.subscriber.as_str()) == name;
        for delivery in deliveries.iter_mut().filter(is_it) {
            delivery.reason.get_or_insert_with(|| "scheduled".to_owned());
        }
    }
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
    /// The dead-lettered event that it waits behind.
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
}
