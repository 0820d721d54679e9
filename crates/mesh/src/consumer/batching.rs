//! How many messages share one transaction. Pure.
//!
//! Sharing saves a commit and round trips, which is nearly everything when handlers are quick; it makes messages run one
//! after the other, which is the wrong thing when handlers wait for something. How long a message took does not tell the two
//! apart: on busy cores quick handlers take as long as they have company. So both ways are measured, and the one that gets
//! more done is used when more waits than a few can do at once.
//!
//! Handlers that have been quick without company skip that comparison, because a crowd of single messages wins it by taking the
//! cores from other services. Their messages wait for the transaction in progress, and take the next one together. Another
//! transaction starts beside it only for a backlog, and many do only while that makes none of them slower.

use std::time::Duration;

use crate::delivery::batch::PARTS_MAX;

/// Shared transactions at the same time. A few keep the database busy; more only wait for each other.
const GROUPS_MAX: usize = 4;

/// What one shared transaction may take: its locks are held so long, and its first message waits so long for the last.
const BUDGET: Duration = Duration::from_millis(50);

/// Sharing among fewer is not worth the loss of concurrency.
const SHARED_MIN: usize = 4;

/// So many single messages run at once before others share: they find an idle database sooner than a group would.
const SINGLES: usize = 2 * GROUPS_MAX;

/// Whoever takes longer by itself waits for somebody, and would keep others waiting with its locks.
const SLOW: Duration = Duration::from_secs(1);

/// What remains of the last measurement of groups with every single message: sooner or later a group is tried again.
const FADING: (u32, u32) = (255, 256);

/// Most messages of a transaction in which every handler takes many facts by one call.
const BATCH_MAX: usize = 256;

/// Handlers that take no longer than this are quick.
const QUICK: Duration = Duration::from_millis(25);

/// A transaction is overdue after this, and three times what its messages usually take. Nobody waits for it then.
const PATIENCE: Duration = Duration::from_millis(100);

/// Groups that run one at a time after one has left messages undone, as happens when groups want the same row.
const AFTER_CONTENTION: u32 = 128;

/// Decides by what it measures.
#[derive(Debug)]
pub(super) struct Sharing {
    /// Handlers of one message by one call each, or of many by one.
    most: usize,
    /// How long a message takes by itself, beside others that do the same; smoothed.
    single: Duration,
    /// Its part of the time of a group, smoothed.
    grouped: Duration,
    /// How long a message takes while no other transaction of this consumer runs.
    unloaded: Duration,
    /// Groups that are still to run one at a time.
    contended: u32,
}

/// What waits and what runs.
#[derive(Debug, Clone, Copy)]
pub(super) struct Load {
    /// Messages of different keys that may start.
    pub(super) ready: usize,
    pub(super) singles: usize,
    pub(super) groups: usize,
    /// Whether one of them has outlasted its [`Sharing::patience`].
    pub(super) is_overdue: bool,
    /// Most transactions at once.
    pub(super) workers: usize,
}

/// A transaction that has ended.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sample {
    pub(super) messages: usize,
    pub(super) settled: usize,
    pub(super) took: Duration,
    pub(super) had_company: bool,
}

/// What to start next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Start {
    /// One message with a transaction of its own.
    Single,
    /// So many messages with one transaction.
    Shared(usize),
    /// Nothing until a worker is done.
    Wait,
}

impl Sharing {
    /// `batches` is true when every subscriber takes many facts by one call.
    pub(super) fn new(batches: bool) -> Self {
        let most = if batches { BATCH_MAX } else { PARTS_MAX };
        // The first group is a small one, and is tried before many single messages.
        Self { most, single: BUDGET / 2, grouped: BUDGET / 8, unloaded: SLOW, contended: 0 }
    }

    /// For deliveries that cannot share: each has a transaction of its own.
    pub(super) fn none() -> Self {
        Self { most: 1, single: BUDGET, grouped: BUDGET, unloaded: SLOW, contended: 0 }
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
            _ if is_slowed => running < GROUPS_MAX && ready >= running * PARTS_MAX,
            _ => ready >= share.min(PARTS_MAX),
        };
        match (has_room, ready) {
            (false, _) => Start::Wait,
            (true, 1) => Start::Single,
            (true, _) => Start::Shared(share.min(ready)),
        }
    }

    /// How long a transaction of so many messages is waited for.
    pub(super) fn patience(&self, messages: usize) -> Duration {
        PATIENCE + self.grouped.min(QUICK) * 3 * count(messages)
    }

    pub(super) fn measured(&mut self, Sample { messages, settled, took, had_company }: Sample) {
        if settled < messages && had_company && self.contended == 0 {
            // One at a time they may do well, so this says nothing about sharing.
            self.contended = AFTER_CONTENTION;
            return;
        }
        let each = took / count(settled);
        self.unloaded = if had_company { self.unloaded } else { smoothed(self.unloaded, each) }.min(each);
        if messages == 1 {
            self.single_took(took);
        } else {
            self.contended = self.contended.saturating_sub(1);
            self.group_took(settled, took);
        }
    }

    /// What to start while handlers are not known to be quick.
    fn next(&self, ready: usize, singles: usize, groups: usize, workers: usize) -> Start {
        if ready == 0 || singles + groups >= workers {
            return Start::Wait;
        }
        let pays = self.pays(workers);
        if !pays || ready + singles <= SINGLES.min(workers) {
            // With groups at work, the next one takes what waits: it is quicker than many small transactions.
            return if groups > 0 && pays { Start::Wait } else { Start::Single };
        }
        // What a transaction costs by itself is shared by its messages: while others run, a small one waits to grow.
        let share = self.fitting(self.grouped);
        let is_small = (singles > 0 && ready < SHARED_MIN) || (groups > 0 && ready < share / 2);
        if is_small || groups >= GROUPS_MAX.min(workers) { Start::Wait } else { Start::Shared(share.min(ready)) }
    }

    /// Whether groups get more done than as many single messages as there are workers.
    fn pays(&self, workers: usize) -> bool {
        let (workers, groups) = (count(workers), count(GROUPS_MAX.min(workers)));
        self.most >= SHARED_MIN && self.single < SLOW && self.grouped * workers <= self.single * groups
    }

    /// Messages that fit the budget.
    fn fitting(&self, each: Duration) -> usize {
        let fit = BUDGET.as_nanos() / each.as_nanos().max(1);
        usize::try_from(fit).unwrap_or(usize::MAX).clamp(SHARED_MIN, self.most)
    }

    /// Takes in how long a message took by itself.
    fn single_took(&mut self, took: Duration) {
        self.single = smoothed(self.single, took);
        self.grouped = self.grouped * FADING.0 / FADING.1;
    }

    /// Takes in how long a group took and how many of its messages it settled. What it leaves to others is its loss: groups
    /// that get in each other's way, at rows that everyone wants, are soon no groups any more.
    fn group_took(&mut self, settled: usize, took: Duration) {
        self.grouped = smoothed(self.grouped, took / count(settled));
    }
}

fn smoothed(before: Duration, now: Duration) -> Duration {
    (before * 3 + now) / 4
}

/// Small numbers, and never none.
fn count(number: usize) -> u32 {
    u32::try_from(number.max(1)).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quick() -> Sharing {
        let mut sharing = Sharing::new(false);
        (0..20).for_each(|_| sharing.group_took(50, Duration::from_millis(10)));
        sharing
    }

    #[test]
    fn a_few_messages_run_at_once_and_a_backlog_shares() {
        let sharing = quick();
        assert_eq!(sharing.next(5, 0, 0, 14), Start::Single);
        assert_eq!(sharing.next(3, 5, 0, 14), Start::Single);
        assert_eq!(sharing.next(10, 5, 0, 14), Start::Shared(10));
        assert_eq!(sharing.next(3, 7, 0, 14), Start::Wait, "one of the seven has ended before three are more");
        assert!(matches!(sharing.next(500, 0, 0, 14), Start::Shared(20..)));
        assert_eq!(sharing.next(0, 0, 0, 14), Start::Wait);
    }

    fn load(ready: usize, groups: usize) -> Load {
        Load { ready, singles: 0, groups, is_overdue: false, workers: 14 }
    }

    /// Many groups of ten, in which each message takes so long.
    fn measure(sharing: &mut Sharing, millis: u64, had_company: bool) {
        let took = Duration::from_millis(10 * millis);
        (0..20).for_each(|_| sharing.measured(Sample { messages: 10, settled: 10, took, had_company }));
    }

    #[test]
    fn quick_messages_wait_for_the_transaction_in_progress_and_share_the_next() {
        let mut sharing = Sharing::new(false);
        let beside_one = Load { singles: 1, ..load(2, 0) };
        assert_eq!(sharing.start(beside_one), Start::Single, "nobody waits for an unknown handler");
        measure(&mut sharing, 2, false);
        assert_eq!(sharing.start(load(1, 0)), Start::Single);
        assert_eq!(sharing.start(beside_one), Start::Wait);
        assert_eq!(sharing.start(load(2, 0)), Start::Shared(2));
        assert_eq!(sharing.start(Load { is_overdue: true, ..beside_one }), Start::Single, "nor for a stuck one");
        measure(&mut sharing, 200, false);
        assert_eq!(sharing.start(beside_one), Start::Single, "nor for a slow one");
    }

    #[test]
    fn a_backlog_gets_more_groups_until_they_slow_each_other_down() {
        let mut sharing = Sharing::new(false);
        measure(&mut sharing, 2, false);
        assert_eq!([24, 25].map(|ready| sharing.start(load(ready, 10))), [Start::Wait, Start::Shared(25)]);
        measure(&mut sharing, 6, true);
        assert_eq!([119, 120].map(|ready| sharing.start(load(ready, 2))), [Start::Wait, Start::Shared(25)]);
        assert_eq!(sharing.start(load(1_000, GROUPS_MAX)), Start::Wait);
    }

    #[test]
    fn groups_that_want_the_same_row_run_one_at_a_time() {
        let mut sharing = Sharing::new(false);
        measure(&mut sharing, 2, false);
        sharing.measured(Sample { messages: 25, settled: 0, took: Duration::from_millis(200), had_company: true });
        assert_eq!([0, 1].map(|groups| sharing.start(load(500, groups))), [Start::Shared(25), Start::Wait]);
    }

    #[test]
    fn a_few_groups_run_and_the_rest_waits_for_the_next() {
        let sharing = quick();
        assert_eq!(sharing.next(500, 0, 3, 14), Start::Shared(PARTS_MAX));
        assert_eq!(sharing.next(500, 0, 4, 14), Start::Wait);
        assert_eq!(sharing.next(20, 0, 0, 14), Start::Shared(20));
        assert_eq!(sharing.next(20, 0, 1, 14), Start::Wait, "there will be more when the first has ended");
        assert_eq!(sharing.next(PARTS_MAX / 2, 0, 1, 14), Start::Shared(PARTS_MAX / 2));
        assert_eq!(sharing.next(3, 0, 1, 14), Start::Wait, "the next group is quicker than three commits");
        assert_eq!(sharing.next(500, 0, 1, 1), Start::Wait, "no more than the workers that there are");
        assert_eq!(sharing.next(500, 0, 0, 1), Start::Shared(PARTS_MAX));
        assert_eq!(sharing.next(2, 0, 0, 1), Start::Shared(2), "nobody else would start them");
    }

    /// Runs `work` under a backlog until it has settled: `wall` is how long a message takes in company of so many.
    fn settled(sharing: &mut Sharing, wall: impl Fn(usize) -> Duration) -> Vec<Start> {
        let step = |_| {
            let start = sharing.next(500, 0, 0, 14);
            match start {
                Start::Shared(messages) => sharing.group_took(messages, wall(GROUPS_MAX) * count(messages)),
                _ => sharing.single_took(wall(14)),
            }
            start
        };
        (0..2_000).map(step).skip(1_000).collect()
    }

    #[test]
    fn handlers_that_wait_for_somebody_keep_their_concurrency() {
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
        // A crowd of single messages is all that was seen so far.
        (0..20).for_each(|_| sharing.single_took(Duration::from_millis(90)));
        let starts = settled(&mut sharing, |company| Duration::from_millis(6) * count(company));
        assert!(starts.iter().all(|start| matches!(start, Start::Shared(SHARED_MIN..))), "{starts:?}");
    }

    #[test]
    fn nothing_waits_while_nothing_runs() {
        for sharing in [quick(), Sharing::new(false), Sharing::new(true), Sharing::none()] {
            for (ready, workers) in (1..100).flat_map(|ready| (1..20).map(move |workers| (ready, workers))) {
                assert_ne!(sharing.next(ready, 0, 0, workers), Start::Wait, "{ready} for {workers}");
            }
        }
    }

    #[test]
    fn what_cannot_share_never_does() {
        let mut sharing = Sharing::none();
        (0..20).for_each(|_| sharing.single_took(Duration::from_micros(100)));
        assert_eq!(sharing.next(500, 0, 0, 14), Start::Single);
    }

    #[test]
    fn sets_are_larger_than_sequences() {
        let mut sharing = Sharing::new(true);
        (0..20).for_each(|_| sharing.group_took(256, Duration::from_millis(12)));
        assert_eq!(sharing.next(1_000, 0, 0, 14), Start::Shared(256));
    }
}
