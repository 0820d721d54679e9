//! Starts the automatic retries of parked deliveries. Each backlog has its own task and lease, and runs several keys at a time.
//!
//! Each event has its own transaction. A backlog uses a quarter of the connections, or the `concurrency` of an outside call.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::due::{self, First, QUEUE, Subscribers};
use super::redrive::Redriver;
use crate::store::postgres::lease;
use crate::store::redrive::POLL;
use crate::store::redrive::retries::{Retries, TASK, Tasks};

/// A backlog may use one in this many of the pool's connections.
const POOL_SHARE: usize = 4;

impl Retries for Redriver {
    async fn start_due(self: &Arc<Self>, tasks: &mut Tasks<()>, soft: &CancellationToken) -> anyhow::Result<()> {
        for backlog in due::backlogs(&self.pool, &self.names()).await? {
            // A process without subscribers would take every delivery out of the queue.
            if tasks.contains(&backlog) || (backlog == QUEUE && self.engine.registry.is_empty()) {
                continue;
            }
            let letters = self.poll(&backlog).await?;
            if !letters.is_empty() {
                tasks.spawn(backlog.clone(), Arc::clone(self).release(backlog, letters, soft.child_token()));
            }
        }
        Ok(())
    }
}

impl Redriver {
    async fn release(self: Arc<Self>, backlog: String, letters: Vec<First>, stop: CancellationToken) {
        let work = self.release_all(&backlog, letters, &stop);
        if let Err(error) = lease::hold_during(&self.engine.delivery.inbox, &backlog, &stop, work).await {
            self.engine.context().background.failed(TASK, &error);
        }
    }

    /// Runs one backlog's dead letters, and those that become due meanwhile, for as long as there is progress.
    async fn release_all(self: &Arc<Self>, backlog: &str, mut letters: Vec<First>, stop: &CancellationToken) {
        // Each key's task returns whether it settled a dead letter or recorded a failure.
        let mut keys = Tasks::default();
        loop {
            // With slow handlers the rest of the list is left to the next poll, which may find another tenant.
            let stale_at = Instant::now() + POLL;
            let mut has_moved = false;
            for first in letters {
                if !until_room(&mut keys, self.concurrency(&first), stale_at, &mut has_moved).await
                    || stop.is_cancelled()
                {
                    break;
                }
                let redriver = Arc::clone(self);
                let backlog = backlog.to_owned();
                let stop = stop.clone();
                keys.spawn(first.key.clone(), async move {
                    redriver.engine.run_and_record_health(TASK, redriver.follow_key(&backlog, first, &stop)).await
                });
                if Instant::now() >= stale_at && has_moved {
                    break;
                }
            }
            if !has_moved && !until_worth_polling(&mut keys).await {
                return;
            }
            letters = self.engine.run_and_record_health(TASK, self.poll(backlog)).await;
            letters.retain(|first| !keys.contains(&first.key));
        }
    }

    /// How many keys of a backlog may run when this delivery starts.
    fn concurrency(&self, first: &First) -> usize {
        let calls = self.engine.registry.named(&first.subscriber).and_then(|subscriber| subscriber.calls_max());
        let connections = (self.pool.options().get_max_connections() as usize / POOL_SHARE).max(1);
        match calls {
            // Giving up makes no call, and so must not wait for calls that hang.
            Some(calls) if first.is_overdue => calls.saturating_add(connections),
            // A call holds no connection while it waits for the other system.
            Some(calls) if first.ended == 0 || self.calls_outside(first) => calls,
            // A delivery that has failed may hang again, so those take one connection at a time.
            _ if first.ended > 0 => 1,
            _ => connections,
        }
    }

    async fn poll(&self, backlog: &str) -> sqlx::Result<Vec<First>> {
        let mut cursor = self.local().cursors.remove(backlog).unwrap_or_default();
        let subscribers =
            Subscribers { names: self.names(), longest_wait: self.longest_wait(), time_limits: self.time_limits() };
        let letters = due::poll(&self.pool, backlog, &mut cursor, &subscribers).await?;
        self.local().cursors.insert(backlog.to_owned(), cursor);
        Ok(letters)
    }

    fn time_limits(&self) -> Vec<(&'static str, Duration)> {
        self.engine.registry.iter().filter_map(|it| Some((it.name(), it.time_limit()?))).collect()
    }

    /// An upper bound on the retry delay of every subscriber of this build, in seconds.
    fn longest_wait(&self) -> f64 {
        let waits = self.engine.registry.iter().map(|subscriber| subscriber.policy().backoff.longest);
        // Twice, so that a clock that was corrected by a little changes nothing.
        2.0 * waits.max().unwrap_or_default().as_secs_f64()
    }
}

/// Waits until fewer than `most` keys run. Returns false at `stale_at`, since a new poll may find calls that are due to give up.
async fn until_room(keys: &mut Tasks<bool>, most: usize, stale_at: Instant, has_moved: &mut bool) -> bool {
    while keys.len() >= most {
        let Ok(ended) = timeout_at(stale_at, keys.join_one()).await else { return false };
        *has_moved |= ended == Some(true);
    }
    true
}

/// Waits until a poll may find more. Returns false if every key has ended without moving.
async fn until_worth_polling(keys: &mut Tasks<bool>) -> bool {
    loop {
        match timeout(POLL, keys.join_one()).await {
            Ok(Some(false)) => {}
            Ok(None) => return false,
            Ok(Some(true)) | Err(_) => return true,
        }
    }
}
