//! Decides how many deliveries or requests share one transaction, and when it starts. No I/O.
//!
//! Sharing saves a commit and round trips, which dominate the cost of quick handlers. So work waits for the transaction in progress
//! and shares the next one, and a second transaction starts only for a full batch. But a batch runs its handlers in turn, which
//! hurts handlers that wait for I/O. Their batches are small, or they run alone, so many of them run at once.
//!
//! A handler's duration alone cannot tell the two kinds apart, because on busy cores quick handlers take long too. But so do the
//! transaction's own statements and its commit, which are its *overhead*. The size of a batch follows from the ratio of the two, and
//! therefore stays the same when the whole machine slows down.
//!
//! Each library decides the same in its own process. `libraries/sharing-cases.json` tests all three.

mod surge;

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use surge::Surge;

/// The handlers of a batch may take this many times as long as its overhead.
const OVERHEADS: u32 = 10;

/// The limits of that budget. A batch holds its locks that long, and its first handler's work waits that long for the commit.
const BUDGET_MIN: Duration = Duration::from_millis(50);
const BUDGET_MAX: Duration = Duration::from_millis(500);

/// Handlers of which fewer fit in the budget run alone. A smaller batch is not worth the loss of concurrency.
const SHARED_MIN: usize = 4;

/// Up to this many run alone while the handlers are not measured yet, or while a transaction is overdue.
const SINGLES: usize = 8;

/// The number of batches that run one at a time after one has failed beside another, as happens when they lock the same rows.
const AFTER_CONTENTION: u32 = 128;

/// A batch whose handlers open a subtransaction each ends after about this many, and leaves the rest to run alone.
const WITH_SUBTRANSACTIONS: usize = 60;

/// The time that the handlers of one message or request have taken, as far as it is not measured yet.
#[derive(Debug, Default)]
pub(crate) struct HandlerTime(AtomicU64);

impl HandlerTime {
    pub(crate) fn add(&self, time: Duration) {
        self.0.fetch_add(u64::try_from(time.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    pub(crate) fn take(&self) -> Duration {
        Duration::from_micros(self.0.swap(0, Ordering::Relaxed))
    }
}

/// The running transactions, and the measurements of those that have ended.
#[derive(Debug)]
pub(crate) struct Sharing {
    /// The maximum batch size.
    most: usize,
    /// The size that recent failures allow. It is halved by each batch that fails as a whole, and grows with each success.
    allowed: f64,
    /// The smoothed duration of a handler, once there is a sample.
    handler: Option<Duration>,
    /// The smoothed duration of a transaction without its handlers.
    overhead: Duration,
    /// The number of batches that must still run one at a time.
    contended: u32,
    running: HashMap<Run, Running>,
    /// The transaction that began last.
    latest: Run,
    surge: Surge,
}

/// Names a running transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Run(u64);

#[derive(Debug)]
struct Running {
    begun: Instant,
    /// From then on, other work no longer waits for it.
    overdue_at: Instant,
    began_beside_another: bool,
}

/// The measurements of a transaction that has ended.
#[derive(Debug)]
pub(crate) struct Sample {
    /// The handlers' time for each of its messages or requests, in order.
    pub(crate) handlers: Vec<Duration>,
    /// How many of them it has settled.
    pub(crate) settled: usize,
}

impl Sharing {
    /// With a `most` of 1, nothing shares and nothing waits.
    pub(crate) fn new(most: usize) -> Self {
        let running = HashMap::new();
        let allowed = f64::from(count(most));
        Self {
            most,
            allowed,
            handler: None,
            overhead: Duration::ZERO,
            contended: 0,
            running,
            latest: Run(0),
            surge: Surge::default(),
        }
    }

    /// How many of the `ready` messages or requests start now, in one transaction.
    pub(crate) fn start(&self, ready: usize, now: Instant) -> usize {
        let size = self.size();
        if size == 1 {
            return ready.min(1);
        }
        let timely = self.running.values().filter(|it| now < it.overdue_at).count();
        let is_in_doubt = self.handler.is_none() || timely < self.running.len();
        if is_in_doubt && ready + self.running.len() <= SINGLES {
            return ready.min(1);
        }
        let may_add = self.contended == 0 && (self.handler.is_some() || timely < SINGLES);
        if timely == 0 || (ready >= size && may_add) { ready.min(size) } else { 0 }
    }

    /// Until when the first message or request of a burst waits for the rest, if it does.
    pub(crate) fn lingers_until(&self, now: Instant) -> Option<Instant> {
        self.surge.start_at(self.overhead, now).filter(|_| self.size() > 1)
    }

    /// That wait ends early once this many are ready.
    pub(crate) fn enough(&self) -> usize {
        self.size().min(surge::BATCH_ENOUGH)
    }

    /// The size of a full batch.
    pub(crate) fn size(&self) -> usize {
        let budget = (self.overhead * OVERHEADS).clamp(BUDGET_MIN, BUDGET_MAX);
        let fitting = usize::try_from(budget.as_nanos() / self.each().as_nanos().max(1)).unwrap_or(usize::MAX);
        let size = fitting.min(self.allowed as usize);
        if size < SHARED_MIN.min(self.most) { 1 } else { size }
    }

    /// The first batches are small, since their handlers may be slow.
    fn each(&self) -> Duration {
        self.handler.unwrap_or(BUDGET_MIN / count(SINGLES))
    }

    /// When the next running transaction becomes overdue.
    pub(crate) fn overdue_at(&self, now: Instant) -> Option<Instant> {
        self.running.values().map(|it| it.overdue_at).filter(|at| now < *at).min()
    }

    pub(crate) fn began(&mut self, size: usize, now: Instant) -> Run {
        let usual = self.overhead.min(BUDGET_MAX) + self.each().min(BUDGET_MAX) * count(size);
        let overdue_at = now + BUDGET_MIN + usual * 3;
        self.surge.transaction_began(size, self.overhead, now);
        self.latest = Run(self.latest.0 + 1);
        self.running
            .insert(self.latest, Running { begun: now, overdue_at, began_beside_another: !self.running.is_empty() });
        self.latest
    }

    /// Pass no sample if an outage, a redelivery or a lone failure has distorted it.
    pub(crate) fn ended(&mut self, run: Run, sample: Option<Sample>, now: Instant) {
        let (Some(running), Some(Sample { handlers, settled })) = (self.running.remove(&run), sample) else { return };
        let was_concurrent = running.began_beside_another || run != self.latest;
        self.adapt_to_failures(handlers.len(), settled, was_concurrent);
        if settled > 0 {
            let overhead = (now - running.begun).saturating_sub(handlers.iter().sum());
            self.overhead = if self.handler.is_some() { smoothed(self.overhead, overhead) } else { overhead };
            let handler = self.handler_in(&handlers, settled, was_concurrent);
            self.handler = Some(self.handler.map_or(handler, |before| smoothed(before, handler)));
        }
    }

    fn adapt_to_failures(&mut self, size: usize, settled: usize, was_concurrent: bool) {
        if settled < size && was_concurrent && self.contended == 0 {
            // The batches may do well one at a time, so this does not count against their size.
            self.contended = AFTER_CONTENTION;
        } else if settled == 0 {
            self.allowed = (self.allowed / 2.0).max(1.0);
        } else if size > WITH_SUBTRANSACTIONS && settled < size * 3 / 4 {
            self.allowed = self.allowed.min(f64::from(count(settled.max(WITH_SUBTRANSACTIONS))));
        } else {
            self.contended = self.contended.saturating_sub(u32::from(size > 1));
            self.allowed = (self.allowed + f64::from(count(settled)) / 16.0).min(f64::from(count(self.most)));
        }
    }

    /// The duration of a handler in one transaction, without the wait for a row that all transactions need. A batch would end that
    /// wait, so it must not count against batches.
    fn handler_in(&self, handlers: &[Duration], settled: usize, was_concurrent: bool) -> Duration {
        let all: Duration = handlers.iter().sum();
        match (handlers, self.handler) {
            // In a batch, only the first handler waits.
            ([first, ..], _) if settled > 1 => (all - *first) / count(settled - 1),
            // A lone handler may have waited, so it only lowers the estimate, until a batch is tried again.
            ([_], Some(before)) if was_concurrent && all < BUDGET_MAX => all.min(before * 63 / 64),
            _ => all,
        }
    }
}

fn smoothed(before: Duration, now: Duration) -> Duration {
    (before * 3 + now) / 4
}

/// Converts to a `u32` of at least 1, for arithmetic.
fn count(number: usize) -> u32 {
    u32::try_from(number.max(1)).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests;
