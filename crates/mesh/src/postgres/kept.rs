//! Keeps connections out of their pool while they are in frequent use.
//!
//! The pool tests every returned connection with a round trip, which takes as long as most of the runtime's statements. It also
//! hands connections out in turn, so each statement meets a backend whose caches have gone cold. A kept connection skips the test,
//! and the one that was used last is used first.
//!
//! A connection that falls out of use goes back to the pool within seconds, long before a firewall would forget it. So only the
//! pool has connections that have been idle for long, and it tests each of those before its next use.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use sqlx::pool::PoolConnection;
use sqlx::{PgConnection, PgPool, Postgres};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::sentinel::own_backend;
use crate::base::links::Links;

/// How long a connection is kept before the pool sees it again, and can retire it.
const KEPT_FOR: Duration = Duration::from_secs(600);

/// How long a kept connection may be unused.
const IDLE_MAX: Duration = Duration::from_secs(5);

/// How long it may be unused while the pool has no other connection left.
const IDLE_MAX_WHEN_NEEDED: Duration = Duration::from_millis(250);

/// A keeper holds at most one in this many of the pool's connections.
const POOL_SHARE: u32 = 4;

/// A connection that returns to its pool when it is dropped.
pub(crate) trait Pooled: Send + Sized + 'static {
    /// Returns an unused connection to its pool, after a round trip that can be cancelled.
    fn give_back(self) -> impl Future<Output = sqlx::Result<()>> + Send;
}

impl Pooled for PoolConnection<Postgres> {
    /// A drop would run the pool's test in a task that nothing can cancel, where a lost connection holds its slot for good.
    async fn give_back(mut self) -> sqlx::Result<()> {
        self.return_to_pool().await;
        Ok(())
    }
}

/// The right to keep one connection. Whoever uses that connection holds its place meanwhile.
#[derive(Debug)]
pub(crate) struct Place {
    _permit: OwnedSemaphorePermit,
    /// When the connection left the pool.
    since: Instant,
    /// The process id of its backend, if the sentinel watches its statements.
    backend: Option<i32>,
}

/// Keeps some connections of one pool between their uses. Clones share them.
#[derive(Debug)]
pub(crate) struct Keeper<C>(Arc<Shared<C>>);

#[derive(Debug)]
struct Shared<C> {
    pool: PgPool,
    links: Links,
    places: Arc<Semaphore>,
    /// Oldest first. It is `Some` for as long as the task runs that gives them back.
    idle: Mutex<Option<Vec<Idle<C>>>>,
}

#[derive(Debug)]
struct Idle<C> {
    connection: C,
    place: Place,
    used_at: Instant,
}

impl<C> Clone for Keeper<C> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<C: Pooled> Keeper<C> {
    /// Keeps up to `most` connections of a pool whose connections `links` may abandon.
    pub(crate) fn new(pool: PgPool, links: Links, most: u32) -> Self {
        let places = most.min(pool.options().get_max_connections() / POOL_SHARE);
        let places = Arc::new(Semaphore::new(places as usize));
        Self(Arc::new(Shared { pool, links, places, idle: Mutex::default() }))
    }

    pub(crate) fn pool(&self) -> &PgPool {
        &self.0.pool
    }

    /// Takes the connection that was used last, if one is kept.
    pub(crate) fn take(&self) -> Option<(C, Place)> {
        let Idle { connection, place, .. } = self.idle().as_mut()?.pop()?;
        self.trusts(&place).then_some((connection, place))
    }

    /// Waits for a connection from the pool. It gets a place if one is free.
    pub(crate) async fn admit(
        &self,
        acquiring: impl Future<Output = sqlx::Result<C>>,
    ) -> sqlx::Result<(C, Option<Place>)> {
        let since = Instant::now();
        let connection = acquiring.await?;
        let permit = Arc::clone(&self.0.places).try_acquire_owned().ok();
        Ok((connection, permit.map(|permit| Place { _permit: permit, since, backend: None })))
    }

    /// Whether the connection of this place may be kept once more.
    pub(crate) fn may_keep(&self, place: &Place) -> bool {
        place.since.elapsed() < KEPT_FOR && !self.0.pool.is_closed()
    }

    /// Keeps a connection whose statements have all succeeded. After a failure, drop it instead, so that the pool tests it.
    pub(crate) fn keep(&self, connection: C, place: Place) {
        let mut idle = self.idle();
        let is_first = idle.is_none();
        idle.get_or_insert_default().push(Idle { connection, place, used_at: Instant::now() });
        drop(idle);
        if is_first {
            tokio::spawn(GivingBack(Some(self.clone())).run());
        }
    }

    /// Gives back the connections that have been unused for too long. Returns whether any is left.
    fn give_back_unused(&self) -> bool {
        let Shared { pool, links, .. } = &*self.0;
        let is_exhausted = pool.num_idle() == 0 && pool.size() >= pool.options().get_max_connections();
        let idle_max = if is_exhausted { IDLE_MAX_WHEN_NEEDED } else { IDLE_MAX };
        let is_abandoned = pool.is_closed() || Arc::strong_count(&self.0) == 1;
        let mut idle = self.idle();
        let kept = idle.get_or_insert_default();
        kept.retain(|it| self.trusts(&it.place));
        for unused in kept.extract_if(.., |it| is_abandoned || it.used_at.elapsed() >= idle_max) {
            tokio::spawn(links.bound(links.unless_forgotten(unused.connection.give_back())));
        }
        idle.take_if(|kept| kept.is_empty());
        idle.is_some()
    }

    fn trusts(&self, place: &Place) -> bool {
        self.0.links.trusts(place.since.elapsed())
    }

    fn idle(&self) -> MutexGuard<'_, Option<Vec<Idle<C>>>> {
        self.0.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Keeper<PoolConnection<Postgres>> {
    /// Runs statements outside a transaction, on a kept connection unless all of those are busy.
    pub(crate) async fn run<T>(&self, work: impl AsyncFnOnce(&mut PgConnection) -> sqlx::Result<T>) -> sqlx::Result<T> {
        let (mut connection, place) = match self.take() {
            Some((connection, place)) => (connection, Some(place)),
            None => {
                let (mut connection, mut place) = self.admit(self.pool().acquire()).await?;
                if let Some(place) = &mut place {
                    place.backend = own_backend(&mut connection).await?.map(|(pid, _)| pid);
                }
                (connection, place)
            }
        };
        let _watch = place.as_ref().and_then(|place| place.backend).map(|backend| self.0.links.watch(backend));
        let result = work(&mut connection).await?;
        match place.filter(|place| self.may_keep(place)) {
            Some(place) => self.keep(connection, place),
            None => drop(tokio::spawn(self.0.links.bound(connection.give_back()))),
        }
        Ok(result)
    }
}

/// The task that runs while a keeper has unused connections.
struct GivingBack<C: Pooled>(Option<Keeper<C>>);

impl<C: Pooled> GivingBack<C> {
    async fn run(mut self) {
        while self.0.is_some() {
            tokio::time::sleep(IDLE_MAX_WHEN_NEEDED / 2).await;
            self.0.take_if(|keeper| !keeper.give_back_unused());
        }
    }
}

/// The task is dropped early only with its Tokio runtime. The connections must not outlive that, as the keeper may.
impl<C: Pooled> Drop for GivingBack<C> {
    fn drop(&mut self) {
        drop(self.0.take().and_then(|keeper| keeper.idle().take()));
    }
}
