//! Tracks, for each bucket, up to which stream sequence this replica has every unsettled event. No I/O.
//!
//! The consumer numbers its deliveries. While the numbers arrive without a gap, a *live* bucket's deliveries go straight to the
//! lanes. Any other bucket is fenced off until the missing range has been read from the stream.

use std::collections::HashSet;

use super::buckets::{Buckets, COUNT};

#[derive(Debug)]
pub(super) struct Intake {
    /// The number of the latest delivery.
    deliveries: u64,
    /// The stream sequence that the consumer has reached.
    reached: u64,
    /// Whether deliveries were missed since the last read began. `reached` may then be too low.
    has_gap: bool,
    live: Buckets,
    /// For a bucket that is not live: its events up to here are settled, or in this replica's lanes.
    complete: [u64; COUNT],
    /// For each bucket: its events up to here may have been running in a replica that died.
    interrupted: [u64; COUNT],
    /// Events that a replica had tried when it gave them up.
    attempted: HashSet<u64>,
}

/// The part of the stream that buckets must read to go live.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Missing {
    /// Each bucket, with the sequence after which to read.
    pub(super) after: Vec<(usize, u64)>,
    /// The last sequence to read. `None` for as far as the consumer has delivered.
    until: Option<u64>,
    /// The number of the latest delivery when the read began.
    deliveries: u64,
}

impl Missing {
    /// The last sequence to read, given the position that the server reports for the consumer.
    ///
    /// `None` if that position lacks deliveries that this replica knows of. A server of a cluster that has just restarted
    /// can answer before the leader, with an old or empty position, and a read up to there would skip unsettled events.
    pub(super) fn last_sequence(&self, deliveries: u64, reached: u64) -> Option<u64> {
        (deliveries >= self.deliveries).then(|| self.until.unwrap_or(u64::MAX).min(reached))
    }
}

impl Intake {
    /// For a process that starts when the consumer has reached this stream sequence.
    pub(super) fn new(reached: u64) -> Self {
        Self {
            deliveries: 0,
            reached,
            has_gap: false,
            live: Buckets::NONE,
            complete: [0; COUNT],
            interrupted: [reached; COUNT],
            attempted: HashSet::new(),
        }
    }

    /// Records the consumer's position at the start of a pull.
    pub(super) fn resume(&mut self, deliveries: u64, reached: u64) {
        self.fence(Buckets::ALL);
        if reached < self.reached {
            self.forget_progress();
        }
        (self.deliveries, self.reached) = (deliveries, reached);
    }

    /// Records a delivery of any bucket.
    pub(super) fn delivered(&mut self, number: u64, sequence: u64, is_redelivery: bool) {
        if number != self.deliveries + 1 {
            self.fence(Buckets::ALL);
            self.has_gap = true;
        }
        // The numbers begin again when the consumer is rewound.
        if number == 1 {
            (self.complete, self.interrupted) = ([0; COUNT], [0; COUNT]);
        }
        self.deliveries = number;
        if !is_redelivery {
            self.reached = sequence;
        }
    }

    pub(super) fn live(&self) -> Buckets {
        self.live
    }

    /// Stops admitting the deliveries of these buckets.
    pub(super) fn fence(&mut self, buckets: Buckets) {
        for bucket in (buckets & self.live).iter() {
            self.complete[bucket] = self.reached;
        }
        self.live = self.live - buckets;
    }

    /// Makes the next read of every bucket begin at the consumer's acknowledgement floor.
    pub(super) fn forget_progress(&mut self) {
        (self.live, self.complete) = (Buckets::NONE, [0; COUNT]);
    }

    pub(super) fn begin_read(&mut self, buckets: Buckets) -> Missing {
        let after = buckets.iter().map(|bucket| (bucket, self.complete[bucket])).collect();
        let until = (!std::mem::take(&mut self.has_gap)).then_some(self.reached);
        Missing { after, until, deliveries: self.deliveries }
    }

    /// Records that a read has failed, and with it the knowledge of how far it should have gone.
    pub(super) fn fail_read(&mut self) {
        self.has_gap = true;
    }

    /// Records a read up to `until`. The buckets go live, unless more deliveries were missed meanwhile.
    pub(super) fn end_read(&mut self, buckets: Buckets, until: u64) {
        self.reached = self.reached.max(until);
        for bucket in buckets.iter() {
            (self.complete[bucket], self.interrupted[bucket]) = (until, 0);
        }
        if !self.has_gap {
            self.live = self.live | buckets;
        }
    }

    /// The sequence up to which the bucket's events are settled, or in this replica's lanes.
    pub(super) fn complete(&self, bucket: usize) -> u64 {
        if self.live.contains(bucket) { self.reached } else { self.complete[bucket] }
    }

    /// Records that an unsettled event of a fenced bucket was taken out of the lanes.
    pub(super) fn dropped(&mut self, bucket: usize, sequence: u64) {
        self.complete[bucket] = self.complete[bucket].min(sequence.saturating_sub(1));
    }

    /// Adopts the progress that the holder of these buckets has announced.
    pub(super) fn follow(&mut self, buckets: Buckets, settled: &[u64], interrupted: &[u64]) {
        for bucket in buckets.iter() {
            self.complete[bucket] = settled.get(bucket).copied().unwrap_or(0);
            self.interrupted[bucket] = interrupted.get(bucket).copied().unwrap_or(0);
        }
    }

    pub(super) fn interrupted(&self) -> &[u64] {
        &self.interrupted
    }

    /// Records that the holder of these buckets has died.
    pub(super) fn orphaned(&mut self, buckets: Buckets) {
        buckets.iter().for_each(|bucket| self.interrupted[bucket] = self.reached);
    }

    pub(super) fn add_attempted(&mut self, sequences: &[u64]) {
        self.attempted.extend(sequences);
    }

    pub(super) fn forget_attempted_until(&mut self, acknowledged: u64) {
        self.attempted.retain(|sequence| *sequence > acknowledged);
    }

    /// Whether a handler may have begun the event, so that its next attempt must be counted. A handover alone costs no attempt.
    pub(super) fn may_have_run(&self, bucket: usize, sequence: u64) -> bool {
        sequence <= self.interrupted[bucket] || self.attempted.contains(&sequence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missed_delivery_fences_a_bucket_until_a_read_that_began_after_it_has_ended() {
        let (mut intake, bucket) = (Intake::new(100), Buckets::only(7));
        intake.resume(10, 100);
        assert_eq!(intake.begin_read(bucket), Missing { after: vec![(7, 0)], until: Some(100), deliveries: 10 });
        intake.end_read(bucket, 100);
        intake.delivered(11, 105, false);
        intake.delivered(12, 90, true);
        assert_eq!(intake.live(), bucket);

        intake.delivered(14, 120, false);
        assert_eq!(intake.live(), Buckets::NONE);
        assert_eq!(intake.begin_read(bucket), Missing { after: vec![(7, 105)], until: None, deliveries: 14 });
        intake.delivered(16, 140, false);
        intake.end_read(bucket, 120);
        assert_eq!(intake.live(), Buckets::NONE);
        assert_eq!(intake.begin_read(bucket), Missing { after: vec![(7, 120)], until: None, deliveries: 16 });
        intake.end_read(bucket, 140);
        assert_eq!(intake.live(), bucket);
    }

    #[test]
    fn a_read_refuses_a_consumer_position_that_lacks_known_deliveries() {
        let mut intake = Intake::new(100);
        intake.resume(10, 100);
        let missing = intake.begin_read(Buckets::ALL);
        let reported = [(0, 0), (9, 95), (10, 100), (12, 110)];
        assert_eq!(reported.map(|(number, at)| missing.last_sequence(number, at)), [None, None, Some(100), Some(100)]);

        // The pull itself began at an empty position, and a redelivery does not show how far the consumer has come.
        intake.resume(0, 0);
        intake.delivered(13, 90, true);
        let missing = intake.begin_read(Buckets::ALL);
        let reported = [(0, 0), (12, 110), (13, 110)];
        assert_eq!(reported.map(|(number, at)| missing.last_sequence(number, at)), [None, None, Some(110)]);

        // A rewind lowers the position for good, and its first delivery shows that.
        intake.delivered(1, 40, false);
        assert_eq!(intake.begin_read(Buckets::ALL).last_sequence(1, 40), Some(40));
    }

    #[test]
    fn only_a_death_or_an_earlier_try_counts_as_an_attempt() {
        let mut intake = Intake::new(100);
        intake.follow(Buckets::only(1) | Buckets::only(2), &[50; COUNT], &[]);
        intake.orphaned(Buckets::only(2));
        intake.add_attempted(&[70]);
        let events = [(0, 60), (0, 101), (1, 60), (1, 70), (2, 60)];
        assert_eq!(events.map(|(bucket, at)| intake.may_have_run(bucket, at)), [true, false, false, true, true]);
    }

    #[test]
    fn a_death_still_counts_if_its_bucket_is_handed_over_before_it_was_read() {
        // Both replicas restart. The first takes every bucket, and has read only one when the second joins.
        let (mut first, mut second) = (Intake::new(100), Intake::new(120));
        first.end_read(Buckets::only(1), 100);
        second.follow(Buckets::ALL, &[0; COUNT], first.interrupted());
        let events = [(1, 60), (2, 60), (2, 110)];
        assert_eq!(events.map(|(bucket, at)| second.may_have_run(bucket, at)), [false, true, false]);
    }
}
