//! The endpoints `subscriber.list`, `subscriber.pause` and `subscriber.resume`.

use std::fmt;

use envelope::Timestamp;
use serde::{Deserialize, Serialize};

/// The reason that `explain` gives for a delivery that waits for a paused subscriber.
pub const PAUSED: &str = "paused";

/// Pauses or resumes a subscriber. The reply is its [`Subscriber`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PauseRequest {
    /// The subscriber's name.
    pub subscriber: String,
    /// The requester.
    pub who: String,
    /// The reason to record. A pause needs one.
    #[serde(default)]
    pub reason: String,
    /// The [`Subscriber::revision`] that the requester has seen. The request is refused if it has changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<i64>,
}

/// A [`PauseRequest`] with its direction, which selects the endpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum Change {
    /// For `subscriber.pause`.
    Pause(PauseRequest),
    /// For `subscriber.resume`.
    Resume(PauseRequest),
}

/// Asks for the [`Subscribers`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct ListRequest {}

/// The subscribers of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscribers {
    /// In the order of their registration.
    pub subscribers: Vec<Subscriber>,
    /// The work that the service could not make up.
    #[serde(default)]
    pub omissions: Vec<Omission>,
}

/// Events that a new read model could not get, or cron runs that were too many to be made up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Omission {
    /// The subscriber or the cron schedule.
    pub name: String,
    /// The missing work, as a sentence.
    pub detail: String,
    /// When the service found out.
    pub recorded_at: Timestamp,
}

/// The state of one subscriber, across replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscriber {
    /// Its name.
    pub name: String,
    /// Null while it runs.
    pub pause: Option<Pause>,
    /// The resume that ended its last pause.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resume: Option<Resume>,
    /// Its rate limit, as text.
    pub rate_limit: Option<String>,
    /// Its parked deliveries.
    pub parked: u64,
    /// Why it shares no transaction although it may, as far as the replica that answers has found out.
    #[serde(default)]
    pub runs_alone: Option<String>,
}

impl Subscriber {
    /// Changes with each pause and resume. It is the time of the last one in milliseconds, or 0.
    #[must_use]
    pub fn revision(&self) -> i64 {
        revision(self.pause.as_ref(), self.resume.as_ref())
    }
}

/// The [`Subscriber::revision`] that these records give.
#[must_use]
pub fn revision(pause: Option<&Pause>, resume: Option<&Resume>) -> i64 {
    let paused_at = pause.filter(|pause| !pause.for_rebuild).map(|pause| pause.since);
    paused_at.or(resume.map(|resume| resume.at)).map_or(0, |at| at.unix_millis())
}

/// The end of a pause.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resume {
    /// The requester.
    pub who: String,
    /// The requester's reason, which may be empty.
    pub reason: String,
    /// When it happened.
    pub at: Timestamp,
}

/// The reason why a subscriber gets no deliveries.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pause {
    /// The requester.
    pub who: String,
    /// The requester's reason.
    pub reason: String,
    /// When it began.
    pub since: Timestamp,
    /// Whether it lasts until a rebuild ends, and not until a resume.
    #[serde(default)]
    pub for_rebuild: bool,
}

impl fmt::Display for Pause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = if self.for_rebuild { "being rebuilt" } else { "paused" };
        write!(f, "{state} by {}: {}", self.who, self.reason)
    }
}
