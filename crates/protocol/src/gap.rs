//! Events that left the stream before a service had read them. `status` reports the gap, and `gap.accept` ends it.

use std::fmt;

use envelope::Timestamp;
use serde::{Deserialize, Serialize};

/// A span of time whose events have left the stream, and which may have had some for the service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// The service has settled all that was stored before this.
    pub from: Timestamp,
    /// The stream has all that was stored after this.
    pub until: Timestamp,
    /// When the stream was created, which tells it from an earlier one.
    pub stream_created: Timestamp,
    /// The first stream sequence after the gap.
    pub next_sequence: u64,
}

/// The request of `gap.accept`, which the service also keeps as its record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Acceptance {
    /// The gap, as `status` has reported it.
    pub gap: Gap,
    /// The requester.
    pub who: String,
    /// Why the service may go on.
    pub reason: String,
    /// When it was accepted.
    pub at: Timestamp,
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "events that were stored between {} and {} have left the stream, perhaps unread",
            self.from, self.until
        )
    }
}
