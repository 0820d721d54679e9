//! Wakes waiting requests when their outcome may have changed.
//!
//! While any wait, one query polls the versions of all their keys. A version rises in the commit that publishes about its key, on
//! whichever replica or build. So there is no hint to lose or to permit in NATS, and a commit does nothing for waiters.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use crate::Mesh;

const POLL: Duration = Duration::from_millis(20);

/// An outcome need not come with an event, so waiters are also woken in rotation: each once in this many polls, or more often.
const POLLS_PER_ROTATION: usize = 250;

/// Further requests get their usual reply at once.
const WAITERS_MAX: usize = 4_096;

/// The connections that reads of outcomes may take from the pool at one time.
const READS_MAX: usize = 2;

/// The waiting requests of one route.
#[derive(Debug)]
pub(in crate::http) struct Waiters {
    /// Only the polling task removes entries, and it runs exactly while there are any.
    queue: Mutex<VecDeque<Weak<Waiter>>>,
    reads: Arc<Semaphore>,
}

/// One request, which waits until this is dropped.
#[derive(Debug)]
pub(super) struct Waiter {
    key: String,
    /// The key's version at the last poll. Negative before the first, which therefore wakes it.
    version: AtomicI64,
    wake: Notify,
}

impl Waiters {
    pub(in crate::http) fn new() -> Arc<Self> {
        Arc::new(Self { queue: Mutex::default(), reads: Arc::new(Semaphore::new(READS_MAX)) })
    }

    /// `None` when too many wait.
    pub(super) fn join(self: &Arc<Self>, mesh: &Mesh, key: &str) -> Option<Arc<Waiter>> {
        let mut queue = self.queue();
        if queue.len() >= WAITERS_MAX {
            return None;
        }
        if queue.is_empty() {
            tokio::spawn(Arc::clone(self).poll(mesh.clone()));
        }
        let waiter = Arc::new(Waiter { key: key.to_owned(), version: AtomicI64::new(-1), wake: Notify::new() });
        queue.push_back(Arc::downgrade(&waiter));
        Some(waiter)
    }

    /// Returns the permit for one read of the outcome.
    pub(super) async fn until_woken(&self, waiter: &Waiter) -> Option<OwnedSemaphorePermit> {
        waiter.wake.notified().await;
        Arc::clone(&self.reads).acquire_owned().await.ok()
    }

    async fn poll(self: Arc<Self>, mesh: Mesh) {
        while let Some(waiters) = self.rotate() {
            if let Err(error) = mesh.context().links.bound(wake_changed(&mesh, waiters)).await {
                tracing::debug!(%error, "the keys of waiting requests cannot be polled");
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Forgets the requests that have ended, wakes the next in rotation, and returns all. `None` when none is left.
    fn rotate(&self) -> Option<Vec<Arc<Waiter>>> {
        let mut queue = self.queue();
        let waiters: Vec<Arc<Waiter>> = queue.drain(..).filter_map(|waiter| waiter.upgrade()).collect();
        // Rotation must not queue ahead of the requests whose keys have changed.
        let is_idle = self.reads.available_permits() > 0;
        let (woken, others) = waiters.split_at(if is_idle { waiters.len().div_ceil(POLLS_PER_ROTATION) } else { 0 });
        woken.iter().for_each(|waiter| waiter.wake.notify_one());
        queue.extend(others.iter().chain(woken).map(Arc::downgrade));
        (!waiters.is_empty()).then_some(waiters)
    }

    fn queue(&self) -> MutexGuard<'_, VecDeque<Weak<Waiter>>> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn wake_changed(mesh: &Mesh, waiters: Vec<Arc<Waiter>>) -> sqlx::Result<()> {
    let keys: Vec<&str> = waiters.iter().map(|waiter| waiter.key.as_str()).collect();
    let versions = sqlx::query_scalar!(
        r#"
        select array(select coalesce((select version from mesh.key_version where partition_key = key), 0)
                     from unnest($1::text[]) with ordinality as waiting (key, position) order by position) as "versions!"
        "#,
        &keys as &[&str],
    );
    for (waiter, version) in waiters.iter().zip(versions.fetch_one(mesh.pool()).await?) {
        if waiter.version.swap(version, Ordering::Relaxed) != version {
            waiter.wake.notify_one();
        }
    }
    Ok(())
}
