//! Decides whether work that finds its service free waits a moment for more. No I/O.
//!
//! Under load, events and requests arrive in bursts, as the batches of other services commit. If the first of a burst started at
//! once, it would pay for a whole transaction and a sync of the stream, and the rest would wait behind it.

use std::time::Duration;

use tokio::time::Instant;

/// A batch of this size shows a surge. With fewer, callers that wait for their results would lose more than batching gains.
const BATCH_MIN: usize = 24;

/// How long a surge lasts after such a batch.
const LASTS: Duration = Duration::from_millis(250);

/// How long the rest of a burst is waited for.
const LINGER: Duration = Duration::from_millis(3);

/// When the current surge ends, if there is one.
#[derive(Debug, Default)]
pub(crate) struct Surge(Option<Instant>);

impl Surge {
    pub(crate) fn batch_began(&mut self, size: usize, now: Instant) {
        if size >= BATCH_MIN {
            self.0 = Some(now + LASTS);
        }
    }

    /// When a batch of `waiting` items should start, if not at once.
    pub(crate) fn start_at(&self, waiting: usize, now: Instant) -> Option<Instant> {
        (waiting < BATCH_MIN && self.0.is_some_and(|end| now < end)).then(|| now + LINGER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_small_batch_soon_after_a_large_one_waits() {
        let (mut surge, now) = (Surge::default(), Instant::now());
        surge.batch_began(BATCH_MIN - 1, now);
        assert_eq!(surge.start_at(1, now), None, "a service with little load adds no delay");
        surge.batch_began(BATCH_MIN, now);
        assert_eq!([1, BATCH_MIN].map(|waiting| surge.start_at(waiting, now)), [Some(now + LINGER), None]);
        assert_eq!(surge.start_at(1, now + LASTS), None);
    }
}
