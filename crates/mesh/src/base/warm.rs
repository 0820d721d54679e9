//! Keeps one connection out of the pool, for frequent short statements outside a transaction.
//!
//! The pool tests a connection before and after each use. It also hands connections out in turn, so each of its backends has to
//! plan every statement. The warm connection needs no test, because the shared poll uses it several times a second.

use std::ops::{Deref, DerefMut};
use std::time::Duration;

use sqlx::pool::PoolConnection;
use sqlx::{PgConnection, PgPool, Postgres};
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::links::Links;

/// How long a connection is kept before the pool sees it again, and can retire it.
pub(crate) const KEPT_FOR: Duration = Duration::from_secs(600);

/// Whether the pool's next caller would have to wait. Kept connections then go back to it.
pub(crate) fn is_exhausted(pool: &PgPool) -> bool {
    pool.num_idle() == 0 && pool.size() >= pool.options().get_max_connections()
}

/// The place of the warm connection. It keeps none until it is enabled.
#[derive(Debug, Default)]
pub(crate) struct Warm(Mutex<Slot>);

#[derive(Debug, Default)]
struct Slot {
    is_enabled: bool,
    /// With the time at which it left the pool.
    kept: Option<(PoolConnection<Postgres>, Instant)>,
}

/// A connection in use. If it is dropped, as after a failure, it returns to the pool, which tests it.
#[derive(Debug)]
pub(crate) struct Borrowed<'a> {
    connection: PoolConnection<Postgres>,
    since: Instant,
    pool: &'a PgPool,
    /// `None` for a connection that only stands in while the warm one is busy.
    slot: Option<MutexGuard<'a, Slot>>,
}

impl Warm {
    pub(crate) async fn set_enabled(&self, is_enabled: bool) {
        *self.0.lock().await = Slot { is_enabled, kept: None };
    }

    pub(super) async fn take<'a>(&'a self, pool: &'a PgPool, links: &Links) -> sqlx::Result<Borrowed<'a>> {
        let mut slot = self.0.try_lock().ok().filter(|slot| slot.is_enabled);
        let kept = slot.as_mut().and_then(|slot| slot.kept.take());
        if let Some((connection, since)) = kept.filter(|(_, since)| links.trusts(since.elapsed())) {
            return Ok(Borrowed { connection, since, pool, slot });
        }
        let since = Instant::now();
        Ok(Borrowed { connection: pool.acquire().await?, since, pool, slot })
    }
}

impl Borrowed<'_> {
    /// Keeps the connection for its next user. Call it once the statements have succeeded.
    pub(crate) fn keep(self) {
        if let Some(mut slot) = self.slot
            && self.since.elapsed() < KEPT_FOR
            && !is_exhausted(self.pool)
        {
            slot.kept = Some((self.connection, self.since));
        }
    }
}

impl Deref for Borrowed<'_> {
    type Target = PgConnection;

    fn deref(&self) -> &PgConnection {
        &self.connection
    }
}

impl DerefMut for Borrowed<'_> {
    fn deref_mut(&mut self) -> &mut PgConnection {
        &mut self.connection
    }
}
