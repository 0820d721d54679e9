//! The rate limit of a subscriber.

use std::fmt;
use std::time::Duration;

/// Starts that were not used may be made up for during this time, so that jitter does not lower a high rate.
const CATCH_UP: Duration = Duration::from_millis(50);

/// A limit on how often a subscriber's handler starts, across all replicas. Starts are spaced evenly.
///
/// After an idle time, a burst makes up for at most 50 ms of unused starts.
///
/// # Examples
/// ```
/// assert_eq!(sagamesh::Rate::per_minute(600).to_string(), "600/min");
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rate {
    starts: u32,
    period: Duration,
    unit: &'static str,
}

impl Rate {
    /// At most this many starts a second. A service with a limit of 0 does not start.
    #[must_use]
    pub const fn per_second(starts: u32) -> Self {
        Self { starts, period: Duration::from_secs(1), unit: "s" }
    }

    /// At most this many starts a minute.
    #[must_use]
    pub const fn per_minute(starts: u32) -> Self {
        Self { starts, period: Duration::from_secs(60), unit: "min" }
    }

    /// At most this many starts an hour.
    #[must_use]
    pub const fn per_hour(starts: u32) -> Self {
        Self { starts, period: Duration::from_secs(3_600), unit: "h" }
    }

    pub(crate) fn is_zero(self) -> bool {
        self.starts == 0
    }

    /// The time between two starts.
    pub(crate) fn interval(self) -> Duration {
        self.period / self.starts.max(1)
    }

    /// How long ago an unused start may have been due. A low rate gets none, since one early start would already break it.
    pub(crate) fn slack(self) -> Duration {
        if self.interval() <= CATCH_UP { CATCH_UP } else { Duration::ZERO }
    }
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.starts, self.unit)
    }
}
