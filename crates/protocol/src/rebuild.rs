//! The endpoints `rebuild.preview`, `rebuild.start` and `rebuild.show`.

use envelope::Timestamp;
use serde::{Deserialize, Serialize};

/// Asks for the latest [`Rebuild`] of a subscriber.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ShowRequest {
    /// The subscriber's name.
    pub subscriber: String,
}

/// Asks for a [`Preview`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PreviewRequest {
    /// The subscriber's name.
    pub subscriber: String,
}

/// The events that a rebuild would apply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preview {
    /// The subscriber's event, `<domain>.<event>`.
    pub event: String,
    /// Its messages in the stream, in the major versions that the subscriber reads.
    pub messages: u64,
    /// Its messages in other major versions. Each becomes a dead letter, unless its event also has a version that is read.
    pub other_versions: u64,
    /// Messages of any event that have left the start of the stream, other than by an erasure.
    pub lost: u64,
    /// The time of the stream's oldest message.
    pub reaches_back_to: Option<Timestamp>,
    /// The subscriber's latest rebuild.
    pub latest: Option<Rebuild>,
    /// The messages that were deleted from within the stream.
    pub gaps: Gaps,
    /// The subscribers that the rebuild feeds.
    pub subscribers: Vec<String>,
}

/// Messages that were deleted from the stream, whose effects a rebuild loses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gaps {
    /// Erased messages that the subscriber reads.
    pub erased: u64,
    /// Deleted messages whose type the service has no record of.
    pub unknown: u64,
}

impl Gaps {
    /// The most messages that the subscriber may miss.
    pub const fn total(self) -> u64 {
        self.erased + self.unknown
    }
}

/// Starts a rebuild, in place of one that is running. The reply is its [`Rebuild`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StartRequest {
    /// The subscriber's name.
    pub subscriber: String,
    /// The number after that of [`Preview::latest`], or 1. A repeated request therefore starts nothing.
    pub run: u32,
    /// The requester.
    pub who: String,
    /// The reason to record.
    pub reason: String,
    /// Accepts that the stream no longer reaches back to its start, or has [`Gaps`].
    #[serde(default)]
    pub partial: bool,
}

/// The progress of a rebuild.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rebuild {
    /// Counts the subscriber's rebuilds, from 1. Run 0 fills a new subscriber, without a reset.
    pub run: u32,
    /// Its state.
    pub state: State,
    /// Whether an operator has paused the subscriber, which also pauses its rebuild.
    pub paused: bool,
    /// The requester.
    pub requested_by: String,
    /// The requester's reason.
    pub reason: String,
    /// The stream sequences that it has passed.
    pub done: u64,
    /// The stream sequences that it has to pass; 0 until the tables are reset.
    pub total: u64,
    /// Events that failed or follow a dead letter of their key, and became dead letters.
    pub set_aside: u64,
    /// Why it failed, or makes no progress.
    pub error: Option<String>,
}

/// The state of a rebuild.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum State {
    /// It waits for the deliveries in flight, and then runs the reset hook.
    Resetting,
    /// It applies the stream's events.
    Feeding,
    /// The subscriber gets deliveries again.
    Finished,
    /// The reset hook failed, and nothing has changed.
    Failed,
}

impl State {
    /// Whether the rebuild has not ended.
    #[must_use]
    pub const fn is_running(self) -> bool {
        matches!(self, Self::Resetting | Self::Feeding)
    }
}
