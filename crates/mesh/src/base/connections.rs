//! Shares the connections on which handlers run among the subscribers of a process. No I/O.
//!
//! Deliveries get only a part of their pool, so that requests keep the rest. Nobody knows in advance which handler will be slow,
//! and a running one cannot be interrupted. So the last connections of that part go only to a subscriber that has none yet.
//!
//! The pool is the runtime's own, or that of the library beside a sidecar.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use sqlx::PgPool;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

/// One in this many connections is set aside: by requests and by deliveries for each other, and among deliveries for subscribers
/// that have none.
const SET_ASIDE: usize = 8;

/// The holder of a transaction that several subscribers share.
pub(crate) const BATCHES: &str = "shared transactions";

/// The size of a pool, and how much of it is in use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PoolUse {
    /// The connections that have left the pool.
    pub used: usize,
    /// The most connections that it opens.
    pub most: usize,
}

impl PoolUse {
    pub(crate) fn of(pool: &PgPool) -> Self {
        let used = (pool.size() as usize).saturating_sub(pool.num_idle());
        Self { used, most: pool.options().get_max_connections() as usize }
    }
}

/// The most connections of a pool that one kind of work may hold.
pub(crate) fn share_of(pool: usize) -> usize {
    (pool - pool.div_ceil(SET_ASIDE)).max(1)
}

/// The connections that deliveries hold. Clones share them. There is no limit until one is set.
#[derive(Debug, Clone, Default)]
pub(crate) struct Connections(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    freed: Notify,
}

#[derive(Debug, Default)]
struct State {
    limit: Option<Limit>,
    /// The number of subscribers that compete.
    subscribers: usize,
    /// The times at which each subscriber has taken the connections that it holds, oldest first. No list is empty.
    held: BTreeMap<&'static str, Vec<Instant>>,
    /// In the order of arrival.
    waiting: Vec<(&'static str, oneshot::Sender<Held>)>,
    /// Describes the pool while it is full.
    full: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Limit {
    connections: usize,
    /// The most that deliveries from the broker use, which `MESH_CONCURRENCY` may set lower.
    workers: usize,
}

/// A connection that a subscriber holds until this is dropped.
#[derive(Debug)]
pub(crate) struct Held {
    connections: Connections,
    subscriber: &'static str,
    since: Instant,
}

/// The subscribers that may take a connection at one moment.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Room {
    All,
    AllBut(Vec<&'static str>),
    Nobody,
}

impl Room {
    pub(crate) fn is_for(&self, subscriber: &str) -> bool {
        match self {
            Self::All => true,
            Self::AllBut(holders) => !holders.contains(&subscriber),
            Self::Nobody => false,
        }
    }
}

impl Connections {
    pub(crate) fn share_among(&self, subscribers: usize) {
        self.state().subscribers = subscribers;
    }

    /// Gives deliveries this many connections of the runtime's pool.
    pub(crate) fn limit(&self, connections: usize, workers: usize) {
        let connections = connections.max(1);
        self.set(Some(Limit { connections, workers: workers.min(connections) }));
    }

    /// Gives deliveries their part of a library's pool, if that has a limit.
    pub(crate) fn follow_library(&self, pool: Option<PoolUse>) {
        let connections = pool.map(|pool| share_of(pool.most));
        self.set(connections.map(|connections| Limit { connections, workers: connections }));
    }

    fn set(&self, limit: Option<Limit>) {
        let before = std::mem::replace(&mut self.state().limit, limit);
        if before != limit {
            self.serve_waiting();
        }
    }

    /// Waits until the subscriber may have a connection.
    pub(crate) async fn take(&self, subscriber: &'static str) -> Option<Held> {
        let (sender, served) = oneshot::channel();
        self.state().waiting.push((subscriber, sender));
        self.serve_waiting();
        served.await.ok()
    }

    /// Counts a connection without waiting. The caller has found [room](Self::room) for it, or has the connection already.
    pub(crate) fn occupy(&self, subscriber: &'static str) -> Held {
        let since = self.state().hold(subscriber);
        Held { connections: self.clone(), subscriber, since }
    }

    /// The subscribers that may start in one of `free_workers` now.
    pub(crate) fn room(&self, free_workers: usize) -> Room {
        self.state().room(free_workers)
    }

    /// Waits until a connection is given back. One that was given back since the last wait counts too.
    pub(crate) async fn freed(&self) {
        self.0.freed.notified().await;
    }

    /// Whether some subscriber can get no more connections, and one of those in use has been held for `long`.
    pub(crate) fn is_taken_by_slow_work(&self, long: Duration) -> bool {
        let state = self.state();
        let free_workers = state.limit.map_or(usize::MAX, |limit| limit.workers.saturating_sub(state.in_use()));
        let is_slow = state.held.values().flatten().any(|since| since.elapsed() >= long);
        is_slow && state.room(free_workers) != Room::All
    }

    /// How many more connections requests can take from the pool, without waiting and within their share.
    pub(crate) fn left_for_requests(&self, PoolUse { used, most }: PoolUse) -> usize {
        let used_by_others = used.saturating_sub(self.state().in_use());
        share_of(most).saturating_sub(used_by_others).min(most.saturating_sub(used))
    }

    /// Each subscriber that holds connections, with their number.
    pub(crate) fn holders(&self) -> Vec<(&'static str, usize)> {
        self.state().held.iter().map(|(subscriber, held)| (*subscriber, held.len())).collect()
    }

    /// Describes the pool while it is full.
    pub(crate) fn full(&self) -> Option<String> {
        self.state().full.clone()
    }

    pub(crate) fn set_full(&self, full: Option<String>) {
        self.state().full = full;
    }

    fn serve_waiting(&self) {
        loop {
            let Some((subscriber, since, sender)) = self.state().serve_next() else { return };
            // If its receiver has just left, this gives the connection back, so the lock must be free by now.
            drop(sender.send(Held { connections: self.clone(), subscriber, since }));
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // The state is consistent between any two statements, so a poisoned lock is safe to use.
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn in_use(&self) -> usize {
        self.held.values().map(Vec::len).sum()
    }

    fn room(&self, free_workers: usize) -> Room {
        let Some(Limit { connections, workers }) = self.limit else { return Room::All };
        let free = connections.saturating_sub(self.in_use()).min(free_workers);
        let spare = workers.div_ceil(SET_ASIDE).min(workers.saturating_sub(1)).min(self.subscribers.saturating_sub(1));
        if free > spare {
            Room::All
        } else if free > 0 {
            Room::AllBut(self.held.keys().copied().collect())
        } else {
            Room::Nobody
        }
    }

    fn hold(&mut self, subscriber: &'static str) -> Instant {
        let now = Instant::now();
        self.held.entry(subscriber).or_default().push(now);
        now
    }

    /// The subscriber that holds the fewest goes first, so that a backlog does not win back each connection that it frees.
    fn serve_next(&mut self) -> Option<(&'static str, Instant, oneshot::Sender<Held>)> {
        self.waiting.retain(|(_, sender)| !sender.is_closed());
        let held_by = |index: &usize| self.held.get(self.waiting[*index].0).map_or(0, Vec::len);
        let next = (0..self.waiting.len()).min_by_key(held_by)?;
        if !self.room(usize::MAX).is_for(self.waiting[next].0) {
            return None;
        }
        let (subscriber, sender) = self.waiting.remove(next);
        Some((subscriber, self.hold(subscriber), sender))
    }

    fn give_back(&mut self, subscriber: &'static str, since: Instant) {
        let Some(held) = self.held.get_mut(subscriber) else { return };
        if let Some(index) = held.iter().position(|taken| *taken == since) {
            held.remove(index);
        }
        if held.is_empty() {
            self.held.remove(subscriber);
        }
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.connections.state().give_back(self.subscriber, self.since);
        self.connections.serve_waiting();
        self.connections.0.freed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn of_library(most: usize, subscribers: usize) -> Connections {
        let connections = Connections::default();
        connections.share_among(subscribers);
        connections.follow_library(Some(PoolUse { used: 0, most }));
        connections
    }

    fn take_all(connections: &Connections, subscriber: &'static str) -> Vec<Held> {
        std::iter::from_fn(|| connections.take(subscriber).now_or_never().flatten()).collect()
    }

    #[tokio::test]
    async fn requests_and_other_subscribers_keep_a_part_of_any_pool_that_has_enough() {
        for (most, subscribers, expected) in
            [(5, 3, [3, 1, 0]), (5, 1, [4, 0, 0]), (16, 3, [12, 1, 1]), (2, 3, [1, 0, 0]), (1, 3, [1, 0, 0])]
        {
            let connections = of_library(most, subscribers);
            let held = ["a", "b", "c"].map(|subscriber| take_all(&connections, subscriber));
            assert_eq!(held.each_ref().map(Vec::len), expected, "a pool of {most}");
            drop(held);
            assert_eq!(connections.holders(), []);
        }
    }

    #[tokio::test]
    async fn deliveries_that_wait_for_the_pool_leave_requests_no_room() {
        let connections = of_library(16, 1);
        let left = |used| connections.left_for_requests(PoolUse { used, most: 16 });
        assert_eq!([0, 13, 14].map(left), [14, 1, 0]);
        let _held = take_all(&connections, "a");
        assert_eq!([14, 16].map(left), [2, 0]);
    }

    #[tokio::test]
    async fn a_freed_connection_goes_to_the_subscriber_that_has_the_fewest() {
        let connections = of_library(5, 2);
        let mut slow = take_all(&connections, "slow");
        let _quick = take_all(&connections, "quick");
        let mut of_slow = Box::pin(connections.take("slow"));
        let mut of_quick = Box::pin(connections.take("quick"));
        assert!((&mut of_slow).now_or_never().is_none() && (&mut of_quick).now_or_never().is_none());
        slow.truncate(1);
        assert_eq!(connections.holders(), [("quick", 1), ("slow", 2)], "a tie goes to the first to wait");
        drop(of_slow);
        assert_eq!(connections.holders(), [("quick", 2), ("slow", 1)]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_worker_is_set_aside_too_and_only_slow_work_makes_a_pool_full() {
        let connections = Connections::default();
        connections.share_among(2);
        connections.limit(48, 2);
        let _held = connections.occupy("slow");
        assert_eq!(connections.room(1), Room::AllBut(vec!["slow"]));
        let long = Duration::from_secs(1);
        assert!(!connections.is_taken_by_slow_work(long));
        tokio::time::advance(long).await;
        assert!(connections.is_taken_by_slow_work(long));
    }
}
