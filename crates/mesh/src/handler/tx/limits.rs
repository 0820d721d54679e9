//! The time limits of a shared transaction, which keep one handler from holding up the others.

use std::time::Duration;

use super::Tx;
use crate::base::patience;
use crate::postgres::watchdog::Watchdog;

/// How long a shared transaction keeps starting handlers. The remaining work runs alone.
pub(crate) const SHARED_MAX: Duration = Duration::from_secs(1);

/// A handler that takes many events in one call needs longer than the usual lock timeout. This is still below PostgreSQL's
/// default `deadlock_timeout`.
const EXTEND_LOCK_TIMEOUT: &str = "set local lock_timeout = '750ms'";

impl Tx {
    /// Starts a watchdog for the handlers.
    pub(crate) async fn watch_handlers(&mut self) -> sqlx::Result<Watchdog> {
        Watchdog::start(&mut self.inner, self.database.pool().clone()).await
    }

    /// Whether there is time for another handler.
    pub(crate) fn has_room(&self) -> bool {
        self.sharing.as_ref().is_none_or(|sharing| sharing.begun.elapsed() <= patience::limit(SHARED_MAX))
    }

    /// Gives the rest of a shared transaction the lock timeout of a [`BatchSubscriber`](crate::BatchSubscriber).
    pub(crate) async fn extend_lock_timeout(&mut self) -> sqlx::Result<()> {
        if self.sharing.is_some() {
            self.unsent.push(EXTEND_LOCK_TIMEOUT);
            self.send_deferred().await?;
        }
        Ok(())
    }
}
