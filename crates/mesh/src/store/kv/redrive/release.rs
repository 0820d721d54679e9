//! Starts the automatic retries of parked deliveries. Each key has its own task, and a process runs eight at a time.
//!
//! Parked keys are listed every second, which suits backlogs of thousands, but not of hundreds of thousands.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use protocol::operation::Action;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::redriver::{KvRedriver, LocalState};
use crate::nats::bucket::{KvError, StoredEntry};
use crate::store::kv::dead_letters::Letter;
use crate::store::kv::entry::Redrive;
use crate::store::redrive::retries::{Retries, TASK, Tasks};
use crate::store::redrive::{End, LetterOutcome};

/// The number of keys that are retried concurrently.
const CONCURRENT_KEYS: usize = 8;

/// A key whose first dead letter waits for its retry time is skipped until then, but for no longer than this: another process
/// may have resolved that dead letter.
const SKIP_MAX: Duration = Duration::from_secs(30);

/// The next step for a key.
enum Next {
    /// Run the dead letter with this name.
    Letter(String),
    /// Wait for the retry time of its first dead letter.
    Later,
    /// Nothing can run until the bucket changes.
    Nothing,
}

impl LocalState {
    /// Forgets the keys that no longer have parked deliveries. `parked` must be sorted.
    fn retain_parked(&mut self, parked: &[String]) {
        let is_parked = |key: &str| parked.binary_search_by(|parked| parked.as_str().cmp(key)).is_ok();
        self.waiting.retain(|name| name.rsplit_once('.').is_some_and(|(key, _)| is_parked(key)));
        self.skip_until.retain(|key, _| is_parked(key));
    }
}

impl Retries for KvRedriver {
    async fn start_due(self: &Arc<Self>, tasks: &mut Tasks<()>, soft: &CancellationToken) -> anyhow::Result<()> {
        let last_write = self.jobs.last_write().await?;
        let is_unchanged = self.local().retries_idle_at.take() == Some(last_write);
        if is_unchanged || !self.start_keys(tasks, soft).await? {
            let mut local = self.local();
            local.retries_idle_at = Some(last_write);
            local.waiting.retain(|_| false);
        }
        Ok(())
    }
}

impl KvRedriver {
    /// Spawns a task in `tasks` for every key that can proceed. Returns whether another poll is needed even if the bucket
    /// does not change.
    async fn start_keys(self: &Arc<Self>, tasks: &mut Tasks<()>, soft: &CancellationToken) -> Result<bool, KvError> {
        let mut is_any_waiting = false;
        let parked = self.letters().parked().await?;
        self.local().retain_parked(&parked);
        if parked.is_empty() {
            return Ok(false);
        }
        let asked_for = self.asked_for().await?;
        let ours = self.engine.subscribers();
        for key in parked {
            let Some(&subscriber) = ours.get(key.split('.').next().unwrap_or_default()) else { continue };
            if self.is_skipped(&key)
                || tasks.contains(&key)
                || self.is_key_locked(&key)
                || self.engine.delivery.may_release(subscriber, None).await != Ok(true)
            {
                is_any_waiting = true;
                continue;
            }
            match self.next_of(&key, &asked_for).await? {
                Next::Nothing => continue,
                Next::Later => {}
                Next::Letter(first) => {
                    if !has_room(tasks, soft).await {
                        return Ok(true);
                    }
                    let redriver = Arc::clone(self);
                    let soft = soft.clone();
                    tasks.spawn(key.clone(), async move {
                        redriver.engine.run_and_record_health(TASK, redriver.run_key(&key, first, &soft)).await;
                    });
                }
            }
            is_any_waiting = true;
        }
        Ok(is_any_waiting)
    }

    /// Runs a key's dead letters in order, starting at `name`, until one has to wait.
    async fn run_key(&self, key: &str, mut name: String, soft: &CancellationToken) -> Result<(), KvError> {
        loop {
            let end = self.run_letter(&name, Redrive::Automatic, |now| now.value.is_auto_retried()).await?;
            // Otherwise the dead letter waits for its retry time, or is running elsewhere.
            let is_resolved = matches!(end, End::Outcome(LetterOutcome::Redriven | LetterOutcome::Settled));
            if !is_resolved || soft.is_cancelled() {
                return Ok(());
            }
            match self.next_of(key, &self.asked_for().await?).await? {
                Next::Letter(next) => name = next,
                Next::Later | Next::Nothing => return Ok(()),
            }
        }
    }

    /// Returns the next step for a key, leaving out dead letters that a running job is about to run.
    async fn next_of(&self, key: &str, asked_for: &HashSet<String>) -> Result<Next, KvError> {
        let waiting = self.letters().waiting(key).await?;
        let Some(first) = waiting.first().filter(|first| self.is_auto_retried(first, asked_for)) else {
            return Ok(Next::Nothing);
        };
        let wait = self.remaining_wait(first).await?;
        if wait.is_zero() {
            return Ok(Next::Letter(first.value.name()));
        }
        self.local().skip_until.insert(key.to_owned(), Instant::now() + wait.min(SKIP_MAX));
        Ok(Next::Later)
    }

    /// Whether a key's first dead letter is retried automatically, and no job is about to run it.
    fn is_auto_retried(&self, first: &StoredEntry<Letter>, asked_for: &HashSet<String>) -> bool {
        first.value.is_auto_retried() && !asked_for.contains(&first.value.name())
    }

    fn is_skipped(&self, key: &str) -> bool {
        self.local().skip_until.get(key).is_some_and(|until| *until > Instant::now())
    }

    /// Returns the remaining delay since the dead letter's last write. It uses the server's clock, since processes may restart
    /// more often than a dead letter is retried. If that clock is set back, the time that this process has waited counts
    /// instead.
    async fn remaining_wait(&self, letter: &StoredEntry<Letter>) -> Result<Duration, KvError> {
        let after = letter.value.retry_after();
        if after.is_zero() {
            return Ok(after);
        }
        let seen = self.local().waiting.at(letter.value.name(), letter.revision);
        let age = self.letters().bucket().now().await? - letter.written_at;
        Ok(after.saturating_sub(seen.max(age.try_into().unwrap_or_default())))
    }

    /// Returns the dead letters that running jobs will redrive.
    async fn asked_for(&self) -> Result<HashSet<String>, KvError> {
        let mut names = HashSet::new();
        for job in self.running().await? {
            if job.value.action == Action::Redrive {
                let members = self.jobs.members(&job.value).await?;
                names.extend(members.into_iter().skip(job.value.done).map(|member| member.name));
            }
        }
        Ok(names)
    }
}

/// Waits until another key may start. Returns false if the process stops first.
async fn has_room(tasks: &mut Tasks<()>, soft: &CancellationToken) -> bool {
    while tasks.len() >= CONCURRENT_KEYS {
        if soft.run_until_cancelled(tasks.join_one()).await.is_none() {
            return false;
        }
    }
    !soft.is_cancelled()
}
