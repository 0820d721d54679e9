//! Decides how many messages share one transaction. No I/O.
//!
//! Batching saves a commit and round trips, which dominate the cost of quick handlers. But it runs messages sequentially, which
//! hurts handlers that wait for I/O. Latency alone cannot tell the two apart, because on busy cores quick handlers slow down in
//! proportion to the concurrency. So both modes are measured, and a backlog uses the one with the higher throughput.
//!
//! Handlers that have been quick in isolation skip that comparison, because many single transactions would win it by taking CPU
//! from other services. Their messages wait for the transaction in progress and share the next one. A concurrent transaction
//! starts only for a backlog, and many start only while they do not slow each other down.

use std::time::Duration;

/// The maximum number of concurrent batches. A few keep the database busy; more only wait for each other.
const CONCURRENT_BATCHES_MAX: usize = 4;

/// The target duration of a batch: its locks are held that long, and its first message waits that long for the last.
const BUDGET: Duration = Duration::from_millis(50);

/// The minimum batch size. A smaller batch is not worth the loss of concurrency.
const SHARED_MIN: usize = 4;

/// Up to this many messages run in their own transactions before batching starts: on an idle database that is faster.
const SINGLES: usize = 2 * CONCURRENT_BATCHES_MAX;

/// A handler that takes longer than this on its own is waiting for I/O. In a batch, its locks would block others.
const SLOW: Duration = Duration::from_secs(1);

/// The factor by which each single message decays the measured batch cost, so that batching is eventually tried again.
const DECAY: (u32, u32) = (255, 256);

/// The maximum batch size.
const BATCH_MAX: usize = 256;

/// While batches slow each other down, one more starts only if at least this many messages wait for each that runs.
const BACKLOG_MIN: usize = 60;

/// Handlers that take no longer than this are quick.
const QUICK: Duration = Duration::from_millis(25);

/// A transaction is overdue after this plus three times the usual duration of its messages. Other messages then stop waiting
/// for it.
const OVERDUE_AFTER: Duration = Duration::from_millis(100);

/// The number of batches that run one at a time after a batch left messages unsettled, as happens under row contention.
const AFTER_CONTENTION: u32 = 128;

/// Chooses between single and shared transactions from measured durations.
#[derive(Debug)]
pub(super) struct Sharing {
    /// The maximum batch size: 1 if deliveries cannot share.
    most: usize,
    /// The smoothed duration of a message in its own transaction, including the effect of concurrent ones.
    single: Duration,
    /// The smoothed duration per message in a batch.
    grouped: Duration,
    /// How long a message takes while no other transaction of this consumer runs.
    unloaded: Duration,
    /// The number of messages that `unloaded` rests on, with older ones counting less.
    evidence: u32,
    /// The number of batches that must still run one at a time because of contention.
    contended: u32,
}

/// The consumer's queued and running work.
#[derive(Debug, Clone, Copy)]
pub(super) struct Load {
    /// Messages of different keys that may start.
    pub(super) ready: usize,
    pub(super) singles: usize,
    pub(super) groups: usize,
    /// Whether a running transaction has exceeded its [`Sharing::patience`].
    pub(super) is_overdue: bool,
    /// The maximum number of concurrent transactions.
    pub(super) workers: usize,
}

/// The measurement of a finished transaction.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sample {
    pub(super) messages: usize,
    pub(super) settled: usize,
    pub(super) took: Duration,
    pub(super) was_concurrent: bool,
    /// Whether a message may have run before, as is common after a restart or a takeover.
    pub(super) has_redelivery: bool,
}

/// The next work to start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Start {
    /// One message with a transaction of its own.
    Single,
    /// This many messages in one transaction.
    Shared(usize),
    /// Nothing until a worker is done.
    Wait,
}

impl Sharing {
    pub(super) fn new() -> Self {
        // These initial estimates make the first batch small, and have it tried before many single transactions.
        Self { most: BATCH_MAX, single: BUDGET / 2, grouped: BUDGET / 8, unloaded: SLOW, evidence: 0, contended: 0 }
    }

    /// For deliveries that cannot share: each has a transaction of its own.
    pub(super) fn none() -> Self {
        Self { most: 1, single: BUDGET, grouped: BUDGET, ..Self::new() }
    }

    pub(super) fn start(&self, load: Load) -> Start {
        let Load { ready, singles, groups, is_overdue, workers } = load;
        let running = singles + groups;
        let is_quick = self.most > 1 && self.unloaded.max(self.grouped) <= QUICK;
        if !is_quick || is_overdue || ready == 0 || running >= workers {
            return self.next(ready, singles, groups, workers);
        }
        let share = self.fitting(self.unloaded);
        let is_slowed = self.grouped > self.unloaded * 3 / 2;
        let has_room = match running {
            0 => true,
            _ if self.contended > 0 => false,
            _ if is_slowed => running < CONCURRENT_BATCHES_MAX && ready >= running * share.max(BACKLOG_MIN),
            _ => ready >= share,
        };
        match (has_room, ready) {
            (false, _) => Start::Wait,
            (true, 1) => Start::Single,
            (true, _) => Start::Shared(share.min(ready)),
        }
    }

    /// How long other messages wait for a transaction of this size before it is overdue.
    pub(super) fn patience(&self, messages: usize) -> Duration {
        OVERDUE_AFTER + self.grouped.min(QUICK) * 3 * count(messages)
    }

    pub(super) fn measured(&mut self, Sample { messages, settled, took, was_concurrent, has_redelivery }: Sample) {
        if has_redelivery {
            // A redelivery leaves its batch unsettled, which would look like contention. If it is a duplicate it then skips the
            // handler, which would make every later message look slowed down.
            return;
        }
        if settled < messages && was_concurrent && self.contended == 0 {
            // The batches may do well one at a time, so this sample does not count against batching.
            self.contended = AFTER_CONTENTION;
            return;
        }
        let each = took / count(settled);
        if !was_concurrent {
            // Each message counts once. A lone one pays for a whole commit, and must not shrink the batches around it.
            let evidence = self.evidence + count(settled);
            self.unloaded = (self.unloaded * self.evidence + took) / evidence;
            self.evidence = evidence - evidence / 4;
        }
        self.unloaded = self.unloaded.min(each);
        if messages == 1 {
            self.single_took(took);
        } else {
            self.contended = self.contended.saturating_sub(1);
            self.group_took(settled, took);
        }
    }

    /// Chooses the next work while handlers are not known to be quick.
    fn next(&self, ready: usize, singles: usize, groups: usize, workers: usize) -> Start {
        if ready == 0 || singles + groups >= workers {
            return Start::Wait;
        }
        let batching_is_faster = self.batching_is_faster(workers);
        if !batching_is_faster || ready + singles <= SINGLES.min(workers) {
            // While batches run, leave the waiting messages to the next batch: that is faster than many small transactions.
            return if groups > 0 && batching_is_faster { Start::Wait } else { Start::Single };
        }
        // A batch amortizes the fixed cost of a transaction, so a small one waits to grow while others run.
        let share = self.fitting(self.grouped);
        let is_small = (singles > 0 && ready < SHARED_MIN) || (groups > 0 && ready < share / 2);
        if is_small || groups >= CONCURRENT_BATCHES_MAX.min(workers) {
            Start::Wait
        } else {
            Start::Shared(share.min(ready))
        }
    }

    /// Whether batches have a higher throughput than one single message per worker.
    fn batching_is_faster(&self, workers: usize) -> bool {
        let (workers, groups) = (count(workers), count(CONCURRENT_BATCHES_MAX.min(workers)));
        self.most >= SHARED_MIN && self.single < SLOW && self.grouped * workers <= self.single * groups
    }

    /// The number of messages that fit in [`BUDGET`].
    fn fitting(&self, each: Duration) -> usize {
        let fit = BUDGET.as_nanos() / each.as_nanos().max(1);
        usize::try_from(fit).unwrap_or(usize::MAX).clamp(SHARED_MIN, self.most)
    }

    /// Records the duration of a message in its own transaction.
    fn single_took(&mut self, took: Duration) {
        self.single = smoothed(self.single, took);
        self.grouped = self.grouped * DECAY.0 / DECAY.1;
    }

    /// Records the duration of a batch per settled message. Unsettled messages raise that cost, so batching soon stops when
    /// batches contend for hot rows.
    fn group_took(&mut self, settled: usize, took: Duration) {
        self.grouped = smoothed(self.grouped, took / count(settled));
    }
}

fn smoothed(before: Duration, now: Duration) -> Duration {
    (before * 3 + now) / 4
}

/// Converts to a `u32` of at least 1, for arithmetic on durations.
fn count(number: usize) -> u32 {
    u32::try_from(number.max(1)).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quick() -> Sharing {
        let mut sharing = Sharing::new();
        (0..20).for_each(|_| sharing.group_took(50, Duration::from_millis(10)));
        sharing
    }

    #[test]
    fn a_few_messages_run_at_once_and_a_backlog_shares() {
        let sharing = quick();
        assert_eq!(sharing.next(5, 0, 0, 14), Start::Single);
        assert_eq!(sharing.next(3, 5, 0, 14), Start::Single);
        assert_eq!(sharing.next(10, 5, 0, 14), Start::Shared(10));
        assert_eq!(sharing.next(3, 7, 0, 14), Start::Wait, "three are too few for a batch while others run");
        assert!(matches!(sharing.next(500, 0, 0, 14), Start::Shared(20..)));
        assert_eq!(sharing.next(0, 0, 0, 14), Start::Wait);
    }

    fn load(ready: usize, groups: usize) -> Load {
        Load { ready, singles: 0, groups, is_overdue: false, workers: 14 }
    }

    /// A transaction of first deliveries that ran beside others.
    fn sample(messages: usize, settled: usize, millis: u64) -> Sample {
        Sample { messages, settled, took: Duration::from_millis(millis), was_concurrent: true, has_redelivery: false }
    }

    /// Records many batches of ten messages that take `millis` each.
    fn measure(sharing: &mut Sharing, millis: u64, was_concurrent: bool) {
        (0..20).for_each(|_| sharing.measured(Sample { was_concurrent, ..sample(10, 10, 10 * millis) }));
    }

    #[test]
    fn quick_messages_wait_for_the_transaction_in_progress_and_share_the_next() {
        let mut sharing = Sharing::new();
        let beside_one = Load { singles: 1, ..load(2, 0) };
        assert_eq!(sharing.start(beside_one), Start::Single, "an unmeasured handler is not waited for");
        measure(&mut sharing, 2, false);
        assert_eq!(sharing.start(load(1, 0)), Start::Single);
        assert_eq!(sharing.start(beside_one), Start::Wait);
        assert_eq!(sharing.start(load(2, 0)), Start::Shared(2));
        assert_eq!(sharing.start(Load { is_overdue: true, ..beside_one }), Start::Single, "nor for a stuck one");
        measure(&mut sharing, 200, false);
        assert_eq!(sharing.start(beside_one), Start::Single, "nor for a slow one");
    }

    #[test]
    fn a_backlog_gets_more_batches_until_they_slow_each_other_down() {
        let mut sharing = Sharing::new();
        measure(&mut sharing, 2, false);
        assert_eq!([24, 25].map(|ready| sharing.start(load(ready, 10))), [Start::Wait, Start::Shared(25)]);
        measure(&mut sharing, 6, true);
        assert_eq!([119, 120].map(|ready| sharing.start(load(ready, 2))), [Start::Wait, Start::Shared(25)]);
        assert_eq!(sharing.start(load(1_000, CONCURRENT_BATCHES_MAX)), Start::Wait);
    }

    #[test]
    fn a_lone_message_between_large_batches_does_not_split_the_next() {
        let mut sharing = Sharing::new();
        for (messages, millis) in [(80, 20), (1, 10)].repeat(10) {
            sharing.measured(Sample { was_concurrent: false, ..sample(messages, messages, millis) });
        }
        assert_eq!([0, 1].map(|groups| sharing.start(load(120, groups))), [Start::Shared(120), Start::Wait]);
    }

    #[test]
    fn contending_batches_run_one_at_a_time() {
        let mut sharing = Sharing::new();
        measure(&mut sharing, 2, false);
        sharing.measured(sample(25, 0, 200));
        assert_eq!([0, 1].map(|groups| sharing.start(load(500, groups))), [Start::Shared(25), Start::Wait]);
    }

    #[test]
    fn redeliveries_do_not_lower_the_concurrency_of_a_backlog() {
        for (what, sample) in [("one leaves its batch", sample(4, 3, 60)), ("a duplicate", sample(1, 1, 1))] {
            let mut sharing = Sharing::new();
            measure(&mut sharing, 20, true);
            sharing.measured(Sample { has_redelivery: true, ..sample });
            assert_eq!(sharing.start(load(500, 13)), Start::Shared(SHARED_MIN), "{what}");
        }
    }

    #[test]
    fn a_few_batches_run_and_other_messages_wait_for_the_next() {
        let sharing = quick();
        let share = sharing.fitting(sharing.grouped);
        assert!((200..=250).contains(&share), "{share} messages of 0.2 ms in 50 ms");
        assert_eq!(sharing.next(500, 0, 3, 14), Start::Shared(share));
        assert_eq!(sharing.next(500, 0, 4, 14), Start::Wait);
        assert_eq!(sharing.next(20, 0, 0, 14), Start::Shared(20));
        assert_eq!(sharing.next(20, 0, 1, 14), Start::Wait, "there will be more when the first has ended");
        assert_eq!(sharing.next(share / 2, 0, 1, 14), Start::Shared(share / 2));
        assert_eq!(sharing.next(3, 0, 1, 14), Start::Wait, "the next group is quicker than three commits");
        assert_eq!(sharing.next(500, 0, 1, 1), Start::Wait, "the worker limit applies");
        assert_eq!(sharing.next(500, 0, 0, 1), Start::Shared(share));
        assert_eq!(sharing.next(2, 0, 0, 1), Start::Shared(2), "no other worker would start them");
    }

    /// Simulates a backlog and returns the steady-state decisions. `wall` gives a message's duration at a given concurrency.
    fn settled(sharing: &mut Sharing, wall: impl Fn(usize) -> Duration) -> Vec<Start> {
        let step = |_| {
            let start = sharing.next(500, 0, 0, 14);
            match start {
                Start::Shared(messages) => sharing.group_took(messages, wall(CONCURRENT_BATCHES_MAX) * count(messages)),
                _ => sharing.single_took(wall(14)),
            }
            start
        };
        (0..2_000).map(step).skip(1_000).collect()
    }

    #[test]
    fn io_bound_handlers_keep_their_concurrency() {
        let mut sharing = quick();
        let starts = settled(&mut sharing, |_| Duration::from_millis(30));
        let shared = starts.iter().filter(|start| matches!(start, Start::Shared(_))).count();
        assert!(shared < starts.len() / 50, "{shared} groups");
        assert_eq!(sharing.next(500, 13, 1, 14), Start::Wait);
        assert_eq!(settled(&mut sharing, |_| Duration::from_secs(2)), vec![Start::Single; 1_000], "nor are they tried");
    }

    #[test]
    fn quick_handlers_on_busy_cores_share_although_each_takes_long() {
        let mut sharing = quick();
        // So far, only many concurrent single transactions have been measured.
        (0..20).for_each(|_| sharing.single_took(Duration::from_millis(90)));
        let starts = settled(&mut sharing, |concurrency| Duration::from_millis(6) * count(concurrency));
        assert!(starts.iter().all(|start| matches!(start, Start::Shared(SHARED_MIN..))), "{starts:?}");
    }

    #[test]
    fn nothing_waits_while_nothing_runs() {
        for sharing in [quick(), Sharing::new(), Sharing::none()] {
            for (ready, workers) in (1..100).flat_map(|ready| (1..20).map(move |workers| (ready, workers))) {
                assert_ne!(sharing.next(ready, 0, 0, workers), Start::Wait, "{ready} for {workers}");
            }
        }
    }

    #[test]
    fn disabled_batching_never_starts_a_batch() {
        let mut sharing = Sharing::none();
        (0..20).for_each(|_| sharing.single_took(Duration::from_micros(100)));
        assert_eq!(sharing.next(500, 0, 0, 14), Start::Single);
    }

    #[test]
    fn the_quickest_handlers_get_the_largest_batches() {
        let mut sharing = Sharing::new();
        (0..20).for_each(|_| sharing.group_took(256, Duration::from_millis(12)));
        assert_eq!(sharing.next(1_000, 0, 0, 14), Start::Shared(256));
    }
}
