//! The queue in which requests wait for a database connection. No I/O.
//!
//! Requests hold at most their share of the pool, so that deliveries and timers always find a connection. The oldest request goes
//! first, and may wait for two seconds, so a burst is absorbed. If that order stayed under overload, every request would begin just
//! as its client gives up. So once the oldest request has waited in vain, the queue is *overloaded* until it is empty: the newest
//! goes first, and the others are refused quickly. These are CoDel and adaptive LIFO from "Fail at Scale" (ACM Queue, 2015).
//!
//! Each library has the same queue. `libraries/queue-cases.json` tests all three.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until};

use super::connections::share_of;
use super::{metrics, patience};

/// How long a request may wait.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// How long it may wait in an overloaded queue. The retries of refused clients prolong an overload, so they must come soon.
const OVERLOADED_WAIT_MAX: Duration = Duration::from_millis(250);

/// How often the pool is checked while requests wait. It does not announce a returned connection.
const POLL_EVERY: Duration = Duration::from_millis(10);

/// How long the pool counts as busy after it had no connection to spare. A returned connection looks free for a moment, even if
/// others are waiting for it.
const BUSY_FOR: Duration = Duration::from_millis(50);

const WARN_EVERY: Duration = Duration::from_secs(60);

/// The queue of one pool. Clones share it.
#[derive(Clone)]
pub(crate) struct RequestQueue(Arc<Shared>);

struct Shared {
    state: Mutex<State>,
    /// The most connections that requests hold.
    share: usize,
    wait_max: Duration,
    /// Counts the connections that requests could take from the pool now.
    spare: Box<dyn Fn() -> usize + Send + Sync>,
    /// Changes only while `state` is locked.
    is_overloaded: watch::Sender<bool>,
    /// Held by the one waiting request that polls the pool.
    polling: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    arrivals: u64,
    /// The numbers of the requests that have not begun, including those that wait to join a batch.
    waiting: BTreeSet<u64>,
    /// Since when `waiting` has not been empty.
    since: Option<Instant>,
    /// The requests that wait for a slot, by their position and their number.
    asking: BTreeMap<(u64, u64), (Work, oneshot::Sender<Slot>)>,
    transactions: usize,
    /// The numbers of the reads that have a slot.
    reads: BTreeSet<u64>,
    /// When the pool last had no connection to spare.
    busy_at: Option<Instant>,
    warned_at: Option<Instant>,
}

/// What a request does with its slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Work {
    /// It holds one connection throughout.
    Transaction,
    /// It uses the pool as it likes, and perhaps not at all. So it keeps its slot only while the pool is busy.
    Read,
}

/// A request has waited for too long, or its client has left.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Overloaded;

/// A request's place in the queue. If it is dropped before [`Ticket::redeem`], the request has waited in vain.
#[derive(Debug)]
pub(crate) struct Ticket {
    queue: RequestQueue,
    number: u64,
    arrived: Instant,
}

/// The right to use a connection, until this is dropped.
#[derive(Debug)]
pub(crate) struct Slot {
    queue: RequestQueue,
    work: Work,
    number: u64,
}

/// Withdraws a request for a slot when it is dropped.
struct Asking<'a> {
    queue: &'a RequestQueue,
    key: (u64, u64),
}

impl RequestQueue {
    /// Creates the queue for a pool of `size` connections.
    pub(crate) fn new(size: usize, spare: impl Fn() -> usize + Send + Sync + 'static) -> Self {
        Self::with_wait_max(size, patience::limit(WAIT_MAX), spare)
    }

    fn with_wait_max(size: usize, wait_max: Duration, spare: impl Fn() -> usize + Send + Sync + 'static) -> Self {
        Self(Arc::new(Shared {
            state: Mutex::default(),
            share: share_of(size),
            wait_max,
            spare: Box::new(spare),
            is_overloaded: watch::Sender::default(),
            polling: tokio::sync::Mutex::default(),
        }))
    }

    /// Waits until a single request may begin. `departure` resolves when its client has left.
    pub(crate) async fn admit(&self, work: Work, departure: impl Future<Output = ()>) -> Result<Slot, Overloaded> {
        let ticket = self.enter();
        tokio::select! {
            biased;
            () = departure => Err(Overloaded),
            slot = ticket.slot(work) => {
                ticket.redeem();
                Ok(slot)
            }
            () = ticket.expired() => Err(Overloaded),
        }
    }

    pub(crate) fn enter(&self) -> Ticket {
        let arrived = Instant::now();
        let mut state = self.state();
        state.arrivals += 1;
        let number = state.arrivals;
        state.waiting.insert(number);
        state.since.get_or_insert(arrived);
        Ticket { queue: self.clone(), number, arrived }
    }

    pub(crate) fn is_overloaded(&self) -> bool {
        *self.0.is_overloaded.borrow()
    }

    /// Hands the free slots to waiting requests.
    fn dispatch(&self) {
        let mut granted = Vec::new();
        let mut state = self.state();
        while !state.asking.is_empty() && self.make_room(&mut state, granted.len()) {
            let next = if self.is_overloaded() { state.asking.pop_last() } else { state.asking.pop_first() };
            let Some(((_, number), (work, sender))) = next else { break };
            match work {
                Work::Transaction => state.transactions += 1,
                Work::Read => _ = state.reads.insert(number),
            }
            granted.push((sender, Slot { queue: self.clone(), work, number }));
        }
        // A slot that nobody receives frees itself, which takes the lock.
        drop(state);
        for (sender, slot) in granted {
            drop(sender.send(slot));
        }
    }

    /// Whether one more request may begin, after `granted` others that have not reached the pool yet. If the pool has a connection
    /// to spare although every slot is taken, some read does not use its slot, so the oldest read loses it.
    fn make_room(&self, state: &mut State, granted: usize) -> bool {
        if state.transactions + state.reads.len() < self.0.share {
            return true;
        }
        let spare = (self.0.spare)();
        if spare == 0 {
            state.busy_at = Some(Instant::now());
        }
        let is_busy = granted >= spare || state.busy_at.is_some_and(|at| at.elapsed() < BUSY_FOR);
        !is_busy && state.reads.pop_first().is_some()
    }

    async fn poll(&self) -> Infallible {
        let _polling = self.0.polling.lock().await;
        loop {
            sleep(POLL_EVERY).await;
            self.dispatch();
        }
    }

    fn remove(&self, state: &mut State, number: u64) {
        state.waiting.remove(&number);
        if state.waiting.is_empty() {
            state.since = None;
            self.0.is_overloaded.send_if_modified(std::mem::take);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Ticket {
    /// Waits for a slot, for this request or for the batch that it leads.
    pub(crate) async fn slot(&self, work: Work) -> Slot {
        let queue = &self.queue;
        let (sender, mut receiver) = oneshot::channel();
        let _asking = {
            let mut state = queue.state();
            // A batch is led by its oldest member. Under overload, that would always lose to single requests.
            let position = if queue.is_overloaded() { state.arrivals } else { self.number };
            let key = (position, self.number);
            state.asking.insert(key, (work, sender));
            Asking { queue, key }
        };
        queue.dispatch();
        if let Ok(slot) = receiver.try_recv() {
            return slot;
        }
        tokio::select! {
            Ok(slot) = receiver => {
                metrics::pool_wait(self.arrived.elapsed());
                slot
            }
            never = queue.poll() => match never {},
        }
    }

    /// Resolves when the request has waited for too long.
    pub(crate) async fn expired(&self) {
        let mut is_overloaded = self.queue.0.is_overloaded.subscribe();
        tokio::select! {
            () = sleep_until(self.arrived + self.queue.0.wait_max) => return,
            _ = is_overloaded.wait_for(|is_overloaded| *is_overloaded) => {}
        }
        sleep_until(self.arrived + OVERLOADED_WAIT_MAX).await;
    }

    /// Takes the request out of the queue, because it begins.
    pub(crate) fn redeem(&self) {
        self.queue.remove(&mut self.queue.state(), self.number);
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut state = self.queue.state();
        let has_persisted = state.since.is_some_and(|since| since.elapsed() >= self.queue.0.wait_max);
        if has_persisted && state.waiting.first() == Some(&self.number) && !self.queue.is_overloaded() {
            self.queue.0.is_overloaded.send_replace(true);
            if state.warned_at.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
                state.warned_at = Some(Instant::now());
                tracing::warn!(waiting = state.waiting.len(), "the service is overloaded, and refuses requests");
            }
        }
        self.queue.remove(&mut state, self.number);
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        match self.work {
            Work::Transaction => self.queue.state().transactions -= 1,
            Work::Read => _ = self.queue.state().reads.remove(&self.number),
        }
        self.queue.dispatch();
    }
}

impl Drop for Asking<'_> {
    fn drop(&mut self) {
        self.queue.state().asking.remove(&self.key);
    }
}

impl fmt::Debug for RequestQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RequestQueue").field("share", &self.0.share).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
