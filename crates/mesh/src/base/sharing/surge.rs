//! Decides whether work that finds its service free waits a moment for more. No I/O.
//!
//! Under load, events and requests arrive in bursts, as the batches of other services commit. If the first of a burst started at
//! once, it would pay for a whole transaction and a sync of the stream, and the rest would wait behind it.

use std::time::Duration;

use tokio::time::Instant;

/// A batch of this size shows a surge. With fewer, callers that wait for their results would lose more than batching gains.
const BATCH_MIN: usize = 24;

/// A smaller batch shows one too if a transaction's overhead is above this, as it is on cores that are full. Small batches then take
/// the time that the rest of the flow needs.
const COSTLY_OVERHEAD: Duration = Duration::from_millis(15);
const COSTLY_BATCH_MIN: usize = 4;

/// How long a surge lasts after such a batch. A library's next burst can take most of this time to come.
const LASTS: Duration = Duration::from_secs(1);

/// Once this many wait, they start. A larger batch would save little, and would leave the services after this one idle meanwhile.
pub(super) const BATCH_ENOUGH: usize = 64;

/// The rest of a burst is waited for as long as a transaction's overhead, which the wait may save, but within these limits. So busy
/// cores, on which a burst arrives slowly, do not split it into small batches.
const LINGER_MIN: Duration = Duration::from_millis(3);
const LINGER_MAX: Duration = Duration::from_millis(50);

/// When the current surge ends, if there is one.
#[derive(Debug, Default)]
pub(super) struct Surge(Option<Instant>);

impl Surge {
    pub(super) fn transaction_began(&mut self, size: usize, overhead: Duration, now: Instant) {
        let is_costly = size >= COSTLY_BATCH_MIN && overhead > COSTLY_OVERHEAD;
        if size >= BATCH_MIN || is_costly {
            self.0 = Some(now + LASTS);
        } else if size == 1 {
            // No burst has come, so the next lone item should not wait for one.
            self.0 = None;
        }
    }

    /// When the first item of a burst should start at the latest, if not at once.
    pub(super) fn start_at(&self, overhead: Duration, now: Instant) -> Option<Instant> {
        let is_surge = self.0.is_some_and(|end| now < end);
        is_surge.then(|| now + overhead.clamp(LINGER_MIN, LINGER_MAX))
    }
}
