//! Tracks, for each bucket, up to which stream sequence this replica has every unsettled event.
//!
//! The deliveries of a *live* bucket go straight to the lanes. Any other bucket is fenced off until the missing range has been
//! read from the stream.

use std::collections::BTreeSet;

use crate::buckets::{BUCKETS, Buckets};
use crate::message::Position;

#[derive(Debug)]
pub(crate) struct Progress {
    live: Buckets,
    /// For a bucket that is not live: its events up to here are settled, or in this replica's lanes.
    complete: [u64; BUCKETS],
    /// For each bucket: its events up to here may have been running in a replica that died.
    interrupted: [u64; BUCKETS],
    /// Events that a replica had tried when it gave them up.
    attempted: BTreeSet<u64>,
}

impl Progress {
    /// For a process that starts when the consumer has reached this stream sequence.
    pub(crate) fn new(reached: u64) -> Self {
        Self {
            live: Buckets::NONE,
            complete: [0; BUCKETS],
            interrupted: [reached; BUCKETS],
            attempted: BTreeSet::new(),
        }
    }

    pub(crate) fn live(&self) -> Buckets {
        self.live
    }

    /// Stops admitting the deliveries of these buckets, of which those up to `reached` were admitted.
    pub(crate) fn fence(&mut self, buckets: Buckets, reached: u64) {
        for bucket in (buckets & self.live).iter() {
            self.complete[bucket] = reached;
        }
        self.live = self.live - buckets;
    }

    /// Makes the next read of every bucket begin at the consumer's acknowledgement floor.
    pub(crate) fn forget(&mut self) {
        self.live = Buckets::NONE;
        self.complete = [0; BUCKETS];
    }

    /// Records that the consumer delivers everything anew, so that no event counts as interrupted.
    pub(crate) fn rewound(&mut self) {
        self.forget();
        self.interrupted = [0; BUCKETS];
    }

    /// Records a read up to `until`. The buckets go live if no delivery was missed since.
    pub(crate) fn read(&mut self, buckets: Buckets, until: u64, is_live: bool) {
        for bucket in buckets.iter() {
            self.complete[bucket] = until;
            self.interrupted[bucket] = 0;
        }
        if is_live {
            self.live = self.live | buckets;
        }
    }

    /// For each bucket, the sequence up to which its events are settled, or in this replica's lanes.
    pub(crate) fn complete(&self, reached: u64) -> Vec<u64> {
        (0..BUCKETS).map(|bucket| if self.live.contains(bucket) { reached } else { self.complete[bucket] }).collect()
    }

    /// Records that an unsettled event of a fenced bucket was taken out of the lanes.
    pub(crate) fn dropped(&mut self, Position { bucket, sequence }: Position) {
        self.complete[bucket] = self.complete[bucket].min(sequence.saturating_sub(1));
    }

    /// Adopts the progress that the holder of these buckets has announced.
    pub(crate) fn follow(&mut self, buckets: Buckets, settled: &[u64], interrupted: &[u64]) {
        for bucket in buckets.iter() {
            self.complete[bucket] = settled.get(bucket).copied().unwrap_or(0);
            self.interrupted[bucket] = interrupted.get(bucket).copied().unwrap_or(0);
        }
    }

    pub(crate) fn interrupted(&self) -> &[u64] {
        &self.interrupted
    }

    /// Records that the holder of these buckets has died, when the consumer had reached this sequence.
    pub(crate) fn orphaned(&mut self, buckets: Buckets, reached: u64) {
        buckets.iter().for_each(|bucket| self.interrupted[bucket] = reached);
    }

    pub(crate) fn add_attempted(&mut self, sequences: &[u64]) {
        self.attempted.extend(sequences);
    }

    pub(crate) fn forget_attempted_until(&mut self, acknowledged: u64) {
        self.attempted.retain(|sequence| *sequence > acknowledged);
    }

    /// Whether a handler may have begun the event, so that its next attempt must be counted. A handover alone costs no attempt.
    pub(crate) fn may_have_run(&self, Position { bucket, sequence }: Position) -> bool {
        sequence <= self.interrupted[bucket] || self.attempted.contains(&sequence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn may_have_run<const N: usize>(progress: &Progress, events: [(usize, u64); N]) -> [bool; N] {
        events.map(|(bucket, sequence)| progress.may_have_run(Position { bucket, sequence }))
    }

    #[test]
    fn only_a_death_or_an_earlier_try_counts_as_an_attempt() {
        let mut progress = Progress::new(100);
        progress.follow(Buckets::only(1) | Buckets::only(2), &[50; BUCKETS], &[]);
        progress.orphaned(Buckets::only(2), 100);
        progress.add_attempted(&[70]);
        let events = [(0, 60), (0, 101), (1, 60), (1, 70), (2, 60)];
        assert_eq!(may_have_run(&progress, events), [true, false, false, true, true]);
    }

    #[test]
    fn a_death_still_counts_if_its_bucket_is_handed_over_before_it_was_read() {
        // Both replicas restart. The first takes every bucket, and has read only one when the second joins.
        let mut first = Progress::new(100);
        let mut second = Progress::new(120);
        first.read(Buckets::only(1), 100, true);
        second.follow(Buckets::ALL, &[0; BUCKETS], first.interrupted());
        assert_eq!(may_have_run(&second, [(1, 60), (2, 60), (2, 110)]), [false, true, false]);
    }
}
