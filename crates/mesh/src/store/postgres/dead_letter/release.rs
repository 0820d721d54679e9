//! Retries parked deliveries when their predecessor is resolved or their back-off ends. The predecessor may have been redriven
//! or discarded, possibly just as they were parked behind it.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use futures_util::future::join_all;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::due::{self, First, QUEUE};
use super::redrive::{POLL, Redriver};
use crate::store::postgres::lease;

/// A backlog may use one in this many of the pool's connections.
const POOL_SHARE: usize = 4;

/// The name of the task.
const TASK_NAME: &str = "releases";

/// The keys of one backlog that are being released, each in its own task.
#[derive(Default)]
struct InFlight {
    keys: HashSet<String>,
    tasks: JoinSet<(String, bool)>,
    /// Whether a dead letter was settled or failed since the last poll.
    has_moved: bool,
}

impl InFlight {
    /// Waits for one key. Returns false if there is none.
    async fn join_one(&mut self) -> bool {
        let Some(ended) = self.tasks.join_next().await else { return false };
        if let Ok((key, has_moved)) = ended {
            self.keys.remove(&key);
            self.has_moved |= has_moved;
        }
        true
    }

    /// Waits until a poll may find more. Returns false if every key has ended without moving.
    async fn until_worth_polling(&mut self) -> bool {
        while !std::mem::take(&mut self.has_moved) {
            match timeout(POLL, self.join_one()).await {
                Ok(true) => {}
                Ok(false) => return false,
                Err(_) => break,
            }
        }
        true
    }
}

impl Redriver {
    /// Retries due deliveries until `soft` is cancelled. Each backlog has its own task, so a slow or failing subscriber delays
    /// no other.
    pub(crate) async fn follow_releases(self: Arc<Self>, soft: CancellationToken) {
        let mut at_work: HashMap<String, JoinHandle<()>> = HashMap::new();
        while !soft.is_cancelled() {
            at_work.retain(|_, task| !task.is_finished());
            let looked = self.delivery().context.links.bound(self.poll_all(|name| !at_work.contains_key(name))).await;
            // A poll that finds dead letters is not a success yet: running them may fail each time.
            let is_work_left = looked.as_ref().is_ok_and(|found| !found.is_empty() || !at_work.is_empty());
            let found =
                if is_work_left { looked.ok() } else { self.delivery().context.background.record(TASK_NAME, looked) };
            for (backlog, letters) in found.unwrap_or_default() {
                let release = Arc::clone(&self).release(backlog.clone(), letters, soft.child_token());
                at_work.insert(backlog, tokio::spawn(release));
            }
            self.rest(&self.released, &soft).await;
        }
        // Each task finishes its in-flight dead letter.
        join_all(at_work.into_values()).await;
    }

    async fn release(self: Arc<Self>, backlog: String, letters: Vec<First>, stop: CancellationToken) {
        let work = self.release_all(&backlog, letters, &stop);
        if let Err(error) = lease::hold_during(&self.delivery().inbox, &backlog, &stop, work).await {
            self.delivery().context.background.failed(TASK_NAME, &error);
        }
    }

    /// Runs one backlog's dead letters, and those that become due meanwhile, for as long as there is progress.
    async fn release_all(self: &Arc<Self>, backlog: &str, mut letters: Vec<First>, stop: &CancellationToken) {
        let mut in_flight = InFlight::default();
        loop {
            // With slow handlers the rest of the list is left to the next poll, which may find another tenant.
            let stale_at = Instant::now() + POLL;
            for first in letters {
                while in_flight.tasks.len() >= self.concurrency(&first) {
                    in_flight.join_one().await;
                }
                if stop.is_cancelled() {
                    break;
                }
                let (redriver, name, stop) = (Arc::clone(self), backlog.to_owned(), stop.clone());
                in_flight.keys.insert(first.key.clone());
                in_flight.tasks.spawn(async move {
                    (first.key.clone(), redriver.tried(TASK_NAME, redriver.follow_key(&name, first, &stop)).await)
                });
                if Instant::now() >= stale_at && in_flight.has_moved {
                    break;
                }
            }
            if !in_flight.until_worth_polling().await {
                return;
            }
            letters = self.tried(TASK_NAME, self.poll(backlog)).await;
            letters.retain(|first| !in_flight.keys.contains(&first.key));
        }
    }

    /// How many keys of a backlog may run when this delivery starts.
    fn concurrency(&self, first: &First) -> usize {
        let calls = self.registry.named(&first.subscriber).and_then(|subscriber| subscriber.calls_max());
        let connections = (self.pool.options().get_max_connections() as usize / POOL_SHARE).max(1);
        // A delivery that has failed may hang again, so those take one connection at a time.
        if first.ended == 0 { calls.unwrap_or(connections) } else { 1 }
    }

    /// The selected backlogs that have due deliveries, each with the first of them.
    async fn poll_all(&self, is_selected: impl Fn(&String) -> bool) -> sqlx::Result<Vec<(String, Vec<First>)>> {
        let mut found = Vec::new();
        let backlogs = due::backlogs(&self.pool, &self.names()).await?;
        // A process without subscribers would take every delivery out of the queue.
        let is_ours = |backlog: &String| backlog != QUEUE || !self.registry.is_empty();
        for backlog in backlogs.into_iter().filter(is_selected).filter(is_ours) {
            let letters = self.poll(&backlog).await?;
            found.extend((!letters.is_empty()).then_some((backlog, letters)));
        }
        Ok(found)
    }

    async fn poll(&self, backlog: &str) -> sqlx::Result<Vec<First>> {
        let mut cursor = self.cursors().remove(backlog).unwrap_or_default();
        let letters = due::poll(&self.pool, backlog, &mut cursor, self.longest_wait()).await?;
        self.cursors().insert(backlog.to_owned(), cursor);
        Ok(letters)
    }
}
