//! Decides when settled messages are acknowledged. No I/O.
//!
//! A lone acknowledgement wakes the server, which then rewrites the consumer's state on disk. So in steady traffic they are
//! sent in batches. No flow waits for one, and the inbox deduplicates the redeliveries after a crash.

use std::time::Duration;

use tokio::time::Instant;

/// The longest wait of an acknowledgement. A gap of this length also ends steady traffic.
const LINGER: Duration = Duration::from_millis(200);

/// How long traffic must last to be steady. Batching saves nothing on a few events, or on a burst.
const STEADY_AFTER: Duration = Duration::from_secs(1);

/// Acknowledgements wait only while this replica uses less than one in this many slots of the window, which all replicas share.
const WINDOW_SHARE: usize = 16;

/// The same limit for a large or unlimited window.
const UNACKNOWLEDGED_MAX: usize = 64;

/// Settled messages that wait for their acknowledgement.
pub(super) struct AckBatch<M> {
    messages: Vec<M>,
    due: Option<Instant>,
    /// When the first and the latest message of the current traffic were settled.
    traffic: Option<(Instant, Instant)>,
    unacknowledged_max: usize,
}

impl<M> AckBatch<M> {
    pub(super) fn new() -> Self {
        Self { messages: Vec::new(), due: None, traffic: None, unacknowledged_max: 0 }
    }

    /// Sets the durable consumer's `max_ack_pending`, which is negative if there is no limit.
    pub(super) fn set_window(&mut self, window: i64) {
        let window = usize::try_from(window).unwrap_or(usize::MAX);
        self.unacknowledged_max = (window / WINDOW_SHARE).min(UNACKNOWLEDGED_MAX);
    }

    pub(super) fn push(&mut self, message: M, now: Instant) {
        let first = self.traffic.filter(|(_, latest)| now < *latest + LINGER).map_or(now, |(first, _)| first);
        self.traffic = Some((first, now));
        self.due.get_or_insert(if now >= first + STEADY_AFTER { now + LINGER } else { now });
        self.messages.push(message);
    }

    pub(super) fn due_at(&self) -> Option<Instant> {
        self.due
    }

    /// Whether to send the batch now. `unsettled` yields this replica's other messages, which also fill the window.
    pub(super) fn is_due(&self, now: Instant, unsettled: impl Iterator) -> bool {
        let room = self.unacknowledged_max.saturating_sub(self.messages.len());
        self.due.is_some_and(|due| due <= now || unsettled.take(room).count() == room)
    }

    pub(super) fn take(&mut self) -> Vec<M> {
        self.due = None;
        std::mem::take(&mut self.messages)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Settles a message every `gap` milliseconds for two seconds. Returns the longest wait for an acknowledgement.
    fn longest_wait(gap: u64, window: i64, unsettled: usize) -> u64 {
        let mut batch = AckBatch::new();
        let begun = Instant::now();
        let mut waits = Vec::new();
        batch.set_window(window);
        for millis in 0..3_000 {
            let now = begun + Duration::from_millis(millis);
            if millis < 2_000 && millis % gap == 0 {
                batch.push(millis, now);
            }
            if batch.is_due(now, 0..unsettled) {
                waits.extend(batch.take().into_iter().map(|settled| millis - settled));
            }
        }
        assert_eq!(waits.len() as u64, 2_000 / gap, "every message is acknowledged");
        waits.into_iter().max().unwrap()
    }

    #[test]
    fn acknowledgements_wait_only_in_steady_traffic() {
        assert_eq!([10, 250].map(|gap| longest_wait(gap, 1_000, 0)), [200, 0]);
        assert_eq!(longest_wait(10, -1, 0), 200);
    }

    #[test]
    fn acknowledgements_do_not_wait_in_a_small_or_crowded_window() {
        assert_eq!([longest_wait(10, 1, 0), longest_wait(10, 1_000, 100)], [0, 0]);
    }
}
