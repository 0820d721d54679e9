//! Gathers the requests that arrive while a transaction is in progress, so that they can share the next one.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};
use tokio::time::Instant;

use crate::base::surge::Surge;

/// The maximum number of requests in one transaction.
const GROUP_MAX: usize = 128;

/// How long a group waits for the transaction before it, which may be stuck on a lock.
const PERMIT_TIMEOUT: Duration = Duration::from_millis(25);

/// The first request of a group leads it, and the others hand themselves to the leader.
#[derive(Debug)]
pub(super) struct Gathering<M> {
    forming: Mutex<Option<mpsc::Sender<M>>>,
    permit: Semaphore,
    surge: Mutex<Surge>,
}

/// The requests that a leader must run, its own first. The next group waits until this is dropped.
#[derive(Debug)]
pub(super) struct Group<'a, M> {
    pub(super) members: Vec<M>,
    _permit: Option<SemaphorePermit<'a>>,
}

impl<M> Gathering<M> {
    pub(super) fn new() -> Self {
        Self { forming: Mutex::new(None), permit: Semaphore::new(1), surge: Mutex::default() }
    }

    /// Joins the forming group and returns `None`, or leads a new group and returns it when it may run.
    pub(super) async fn join(&self, member: M) -> Option<Group<'_, M>> {
        let (leader, mut followers) = self.lead_or_follow(member)?;
        let start_at = lock(&self.surge).start_at(1, Instant::now());
        if let Some(start_at) = start_at {
            tokio::time::sleep_until(start_at).await;
        }
        let permit = tokio::time::timeout(PERMIT_TIMEOUT, self.permit.acquire()).await.ok().and_then(Result::ok);
        followers.close();
        let mut members = vec![leader];
        while let Some(follower) = followers.recv().await {
            members.push(follower);
        }
        lock(&self.surge).batch_began(members.len(), Instant::now());
        Some(Group { members, _permit: permit })
    }

    fn lead_or_follow(&self, member: M) -> Option<(M, mpsc::Receiver<M>)> {
        let mut forming = lock(&self.forming);
        let leader = match forming.as_ref() {
            Some(group) => group.try_send(member).err().map(TrySendError::into_inner)?,
            None => member,
        };
        let (group, followers) = mpsc::channel(GROUP_MAX - 1);
        *forming = Some(group);
        Some((leader, followers))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_lone_request_does_not_wait_and_those_behind_it_form_groups() {
        let gathering = Gathering::new();
        let first = gathering.join(0).await.unwrap();
        assert_eq!(first.members, [0]);

        // The first group still holds the permit, so these proceed after the timeout.
        let groups = join_all((1..=GROUP_MAX + 2).map(|member| gathering.join(member))).await;
        let groups: Vec<Vec<usize>> = groups.into_iter().flatten().map(|group| group.members).collect();
        assert_eq!(groups, [(1..=GROUP_MAX).collect(), vec![GROUP_MAX + 1, GROUP_MAX + 2]]);
    }
}
