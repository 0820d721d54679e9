//! Keeps one connection out of the pool, for frequent short statements outside a transaction.
//!
//! The pool tests a connection before and after each use. It also hands connections out in turn, so each of its backends has to
//! plan every statement. The warm connection needs no test, because the shared poll uses it several times a second.

use std::time::Duration;

use sqlx::pool::PoolConnection;
use sqlx::{PgConnection, PgPool, Postgres};
use tokio::sync::Mutex;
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
    kept: Option<(Instant, PoolConnection<Postgres>)>,
}

impl Warm {
    pub(crate) async fn set_enabled(&self, is_enabled: bool) {
        *self.0.lock().await = Slot { is_enabled, kept: None };
    }

    /// Runs `work` on the warm connection, or on another while that is busy. If `work` fails or is cancelled, the connection
    /// returns to the pool, which tests it.
    pub(super) async fn run<T>(
        &self,
        pool: &PgPool,
        links: &Links,
        work: impl AsyncFnOnce(&mut PgConnection) -> sqlx::Result<T>,
    ) -> sqlx::Result<T> {
        let mut slot = self.0.try_lock().ok().filter(|slot| slot.is_enabled);
        let kept = slot.as_mut().and_then(|slot| slot.kept.take());
        let (since, mut connection) = match kept.filter(|(since, _)| links.trusts(since.elapsed())) {
            Some(kept) => kept,
            None => (Instant::now(), pool.acquire().await?),
        };
        let result = work(&mut connection).await?;
        if let Some(slot) = &mut slot
            && since.elapsed() < KEPT_FOR
            && !is_exhausted(pool)
        {
            slot.kept = Some((since, connection));
        }
        Ok(result)
    }
}
