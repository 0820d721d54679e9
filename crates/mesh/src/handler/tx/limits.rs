//! Keeps the limits of a shared transaction from changing what its handlers do.
//!
//! A shared transaction has a short lock timeout, which a handler would not meet alone. The handler may catch that error in a
//! savepoint, or a trigger may in an exception block, and the runtime sees neither. But the error cannot occur before the timeout
//! has passed. So the work of a handler that may have caught an error is kept only if the handler took less time than that.

use std::time::Duration;

use tokio::time::Instant;

use super::clean_up::CleanUp;
use super::{Tx, begin};
use crate::base::patience;
use crate::postgres::watchdog::Watchdog;

/// How long a shared transaction keeps starting handlers. The remaining work runs alone.
pub(crate) const SHARED_MAX: Duration = Duration::from_secs(1);

/// The lock timeout of a handler that takes many events in one call, and so needs longer than the usual one. It is still below
/// PostgreSQL's default `deadlock_timeout`.
const BATCH_HANDLER_LOCK_TIMEOUT: Duration = Duration::from_millis(750);

/// How much of its limits a shared transaction has used.
#[derive(Debug)]
pub(super) struct Limits {
    begun: Instant,
    /// From this time on, the current handler may have met the lock timeout.
    in_doubt_from: Instant,
    /// The number of handlers that may have opened a subtransaction.
    handlers: i32,
    /// The value of `handlers` at which the server has to count the subtransactions.
    count_at: i32,
}

/// The reason why a handler that has succeeded runs again alone.
#[derive(Debug, thiserror::Error)]
#[error("the handler took so long that it may have caught the lock timeout of its shared transaction")]
pub(crate) struct MayHaveWaited;

impl Limits {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        Self { begun: now, in_doubt_from: now, handlers: 0, count_at: 1 }
    }

    pub(super) fn handler_began(&mut self) {
        self.allow(begin::SHARED_LOCK_TIMEOUT);
    }

    fn allow(&mut self, lock_timeout: Duration) {
        self.in_doubt_from = Instant::now() + patience::limit(lock_timeout);
    }
}

impl Tx {
    /// Starts the clock of the handlers, and a watchdog for them.
    pub(crate) async fn watch_handlers(&mut self) -> sqlx::Result<Watchdog> {
        self.limits = Limits::new();
        Watchdog::start(&mut self.inner, self.database.pool().clone()).await
    }

    /// Whether there is time for another handler, and room for its subtransactions.
    pub(crate) async fn has_room(&mut self) -> sqlx::Result<bool> {
        if self.limits.begun.elapsed() > patience::limit(SHARED_MAX) {
            return Ok(false);
        }
        if self.limits.handlers == self.limits.count_at {
            // The previous handler's role may not be allowed to call the function.
            self.close_part().await?;
            let handlers = self.limits.handlers.to_string();
            let room = sqlx::query_scalar!(r#"select mesh.batch_room($1)::integer as "room!""#, handlers);
            self.limits.count_at += room.fetch_one(&mut *self.inner).await?;
        }
        Ok(self.limits.handlers < self.limits.count_at)
    }

    /// Gives the current handler the lock timeout of a [`BatchSubscriber`](crate::BatchSubscriber).
    pub(crate) async fn extend_lock_timeout(&mut self) -> sqlx::Result<()> {
        let Some(clean_up) = &mut self.clean_up else { return Ok(()) };
        clean_up.connection_taken();
        // Only the clean-up after this handler restores the usual timeout.
        self.unsent.push(&format!("set local lock_timeout = {}", BATCH_HANDLER_LOCK_TIMEOUT.as_millis()));
        self.send_deferred().await?;
        self.limits.allow(BATCH_HANDLER_LOCK_TIMEOUT);
        Ok(())
    }

    /// Decides whether the work of the handler that has just succeeded may be kept.
    pub(crate) async fn end_handler(&mut self) -> sqlx::Result<Result<(), MayHaveWaited>> {
        if !self.clean_up.as_ref().is_some_and(CleanUp::is_connection_taken) {
            return Ok(Ok(()));
        }
        self.limits.handlers += 1;
        if self.clean_up.as_ref().is_some_and(CleanUp::schema_catches_errors) {
            // The clean-up fires deferred triggers, whose time counts too.
            self.close_part().await?;
        }
        Ok(if Instant::now() < self.limits.in_doubt_from { Ok(()) } else { Err(MayHaveWaited) })
    }
}
