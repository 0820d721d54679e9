//! The state of one subscriber, and the request that changes it.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Time;

/// A subscriber, as its service describes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct SubscriberState {
    /// Its service.
    pub service: String,
    /// Its name.
    pub name: String,
    /// `running`, `paused` or `rebuilding`.
    pub state: String,
    /// The operator who paused it or asked for the rebuild.
    pub who: Option<String>,
    /// The operator's reason.
    pub reason: Option<String>,
    /// When that was.
    pub since: Option<Time>,
    /// The resume that ended its last pause.
    pub resume: Option<Resume>,
    /// Changes with each pause and resume.
    pub revision: i64,
    /// Its rate limit, such as `50/s`.
    pub rate_limit: Option<String>,
    /// Its parked deliveries.
    pub parked: u64,
    /// Why it shares no transaction, if the replica that answered has found that it cannot.
    pub runs_alone: Option<String>,
}

/// A pause, or a rebuild.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Pause {
    /// `paused` or `rebuilding`.
    pub state: String,
    /// The operator.
    pub who: String,
    /// The operator's reason.
    pub reason: String,
    /// When it began.
    pub since: Time,
}

/// The end of a pause.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Resume {
    /// The operator.
    pub who: String,
    /// The operator's reason, which may be empty.
    pub reason: String,
    /// When it happened.
    pub at: Time,
}

/// Pauses or resumes a subscriber. A pause never replaces another one unseen.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PauseRequest {
    /// True to pause, false to resume.
    pub paused: bool,
    /// The reason to record. A pause needs one.
    #[serde(default)]
    pub reason: String,
    /// The `revision` that the caller has seen. The request gets 409 if it has changed.
    pub revision: Option<i64>,
}
