//! What goes on by itself: letters that were kept only because of an earlier one of their key, once nothing is before them,
//! and those that have attempts left, when their time has come.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use control::operation::Action;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::operation::Outcome;
use super::redriver::{End, KvRedriver, Memory};
use crate::nats::bucket::{KvError, Placed};
use crate::store::kv::dead_letters::Letter;
use crate::store::kv::entry::Redrive;

/// Keys that go on side by side.
const AT_ONCE: usize = 8;

/// A key whose first letter waits for its time is left alone until then, but for no longer than this: another process may
/// have taken that letter out of the way.
const LEFT_ALONE_MAX: Duration = Duration::from_secs(30);

/// What comes next in a key.
enum Next {
    /// The letter of this name.
    Letter(String),
    /// Its first letter, when its time has come.
    Later,
    /// Nothing before somebody writes to the bucket.
    Nothing,
}

impl Memory {
    /// Forgets what it knows of keys for which nothing is parked any more; `parked` is in order.
    fn keep_only(&mut self, parked: &[String]) {
        let is_parked = |key: &str| parked.binary_search_by(|parked| parked.as_str().cmp(key)).is_ok();
        self.waiting.keep_only(|name| name.rsplit_once('.').is_some_and(|(key, _)| is_parked(key)));
        self.left_alone.retain(|key, _| is_parked(key));
    }
}

impl KvRedriver {
    /// Begins with every key whose way is free; they go on in `at_work`. Returns whether anything has to be looked at again
    /// though nobody writes to the bucket.
    pub(super) async fn release(
        self: &Arc<Self>,
        at_work: &mut JoinSet<()>,
        soft: &CancellationToken,
    ) -> Result<bool, KvError> {
        let mut is_any_waiting = false;
        let parked = self.letters().parked().await?;
        self.memory().keep_only(&parked);
        if parked.is_empty() {
            return Ok(false);
        }
        let asked_for = self.asked_for().await?;
        let ours = self.subscribers();
        for key in parked.into_iter().filter(|key| ours.contains(key.split('.').next().unwrap_or_default())) {
            if self.is_left_alone(&key) || self.is_at_work(&key) {
                is_any_waiting = true;
                continue;
            }
            match self.next_of(&key, &asked_for).await? {
                Next::Nothing => continue,
                Next::Later => {}
                Next::Letter(first) => {
                    if !has_room(at_work, soft).await {
                        return Ok(true);
                    }
                    at_work.spawn(Arc::clone(self).follow_key(key, first, soft.clone()));
                }
            }
            is_any_waiting = true;
        }
        Ok(is_any_waiting)
    }

    async fn follow_key(self: Arc<Self>, key: String, first: String, soft: CancellationToken) {
        if let Err(error) = self.run_key(&key, first, &soft).await {
            tracing::warn!(%error, key, "the bucket did not answer about letters whose way is free");
        }
    }

    /// Runs the letters of a key in their order, from the one of this name up to one that has to wait.
    async fn run_key(&self, key: &str, mut name: String, soft: &CancellationToken) -> Result<(), KvError> {
        loop {
            let end = self.run_letter(&name, Redrive::Itself, |now| now.value.goes_on()).await?;
            // Any other has its time to be tried again, or is at work elsewhere.
            let is_out_of_the_way = matches!(end, End::Outcome(Outcome::Redriven | Outcome::Settled));
            if !is_out_of_the_way || soft.is_cancelled() {
                return Ok(());
            }
            match self.next_of(key, &self.asked_for().await?).await? {
                Next::Letter(next) => name = next,
                Next::Later | Next::Nothing => return Ok(()),
            }
        }
    }

    /// What comes next in a key, but for what a running operation is about to run.
    async fn next_of(&self, key: &str, asked_for: &HashSet<String>) -> Result<Next, KvError> {
        let waiting = self.letters().waiting(key).await?;
        let Some(first) = waiting.first().filter(|first| self.goes_on(first, asked_for)) else {
            return Ok(Next::Nothing);
        };
        let wait = self.remaining_wait(first).await?;
        if wait.is_zero() {
            return Ok(Next::Letter(first.value.name()));
        }
        self.memory().left_alone.insert(key.to_owned(), Instant::now() + wait.min(LEFT_ALONE_MAX));
        Ok(Next::Later)
    }

    /// Whether the first letter of a key goes on by itself and no operation is about to run it.
    fn goes_on(&self, first: &Placed<Letter>, asked_for: &HashSet<String>) -> bool {
        first.value.goes_on() && !asked_for.contains(&first.value.name())
    }

    fn is_left_alone(&self, key: &str) -> bool {
        self.memory().left_alone.get(key).is_some_and(|until| *until > Instant::now())
    }

    /// What is left of the wait that began with its last write. By the clock of the server, since processes may be replaced
    /// more often than a letter is tried again; should that clock be set back, what this process has seen of the wait counts.
    async fn remaining_wait(&self, letter: &Placed<Letter>) -> Result<Duration, KvError> {
        let after = letter.value.retry_after();
        if after.is_zero() {
            return Ok(after);
        }
        let seen = self.memory().waiting.at(letter.value.name(), letter.revision);
        let age = self.letters().bucket().now().await? - letter.written_at;
        Ok(after.saturating_sub(seen.max(age.try_into().unwrap_or_default())))
    }

    /// The letters that running operations redrive.
    async fn asked_for(&self) -> Result<HashSet<String>, KvError> {
        let mut names = HashSet::new();
        for operation in self.running().await? {
            if operation.value.action == Action::Redrive {
                let members = self.operations.members(&operation.value).await?;
                names.extend(members.into_iter().skip(operation.value.done).map(|member| member.name));
            }
        }
        Ok(names)
    }
}

/// Waits until one more key may go on. False when the process stops before.
async fn has_room(at_work: &mut JoinSet<()>, soft: &CancellationToken) -> bool {
    while at_work.len() >= AT_ONCE {
        if soft.run_until_cancelled(at_work.join_next()).await.is_none() {
            return false;
        }
    }
    !soft.is_cancelled()
}
