//! The endpoint `dead.rehearse`, which runs a redrive and rolls it back.

use envelope::Timestamp;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::dead::Filter;

/// Asks for a [`Rehearsal`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RehearseRequest {
    /// Selects dead letters as for a redrive.
    #[serde(default)]
    pub filter: Filter,
}

/// The result that a redrive would have now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rehearsal {
    /// In the order of the redrive. Each saw the effects of those before it.
    pub letters: Vec<Rehearsed>,
    /// Dead letters that the redrive would also run, beyond the limits of one rehearsal.
    pub not_run: usize,
    /// Selected dead letters that the redrive would leave out.
    pub left_out: usize,
}

/// The result of one dead letter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rehearsed {
    /// Its id within the service.
    pub id: i64,
    /// Its subscriber.
    pub subscriber: String,
    /// `handled`, `no_effect`, `duplicate`, `failed`, `waits` or `refused`.
    pub outcome: String,
    /// The error, the compensation, or the reason for having no effect.
    pub detail: String,
    /// The events that it would publish or schedule.
    pub events: Vec<Event>,
}

impl Rehearsed {
    /// Whether a redrive would remove the dead letter.
    #[must_use]
    pub fn would_settle(&self) -> bool {
        matches!(self.outcome.as_str(), "handled" | "no_effect" | "duplicate")
    }
}

/// An event that a handler would publish.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The id that it would have.
    pub event_id: Uuid,
    /// Its type, with its major version.
    pub event_type: String,
    /// Its key.
    pub key: String,
    /// Its JSON body.
    pub body: String,
    /// When it would be published, if it is scheduled.
    pub due_at: Option<Timestamp>,
}
