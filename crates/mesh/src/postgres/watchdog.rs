//! Interrupts a shared transaction whose handler is slow, so that it holds up no other key.
//!
//! Dropping the handler is not enough. Its statement would go on in the server and keep the claims of the whole batch, so another
//! connection cancels it. That happens in a task of its own, because a handler may block its thread.

use std::sync::Arc;
use std::time::Duration;

use sqlx::{Connection, PgConnection, PgPool};
use time::OffsetDateTime;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::base::patience;

/// How long a handler may run in a shared transaction.
pub(crate) const HANDLER_MAX: Duration = Duration::from_secs(1);

/// How long a cancellation may take, including a new connection.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(5);

/// Watches the handlers of one transaction. Call [`Watchdog::stop`] before the transaction ends.
pub(crate) struct Watchdog {
    backend: Backend,
    /// The task holds this lock while it cancels, so that the cancellation cannot hit a later transaction. `None` stops the task.
    deadline: Arc<Mutex<Option<Instant>>>,
    overdue: CancellationToken,
    _task: AbortOnDropHandle<()>,
}

/// The server process of a transaction.
#[derive(Clone)]
struct Backend {
    pool: PgPool,
    pid: i32,
    /// After a failover, the same pid may belong to another transaction.
    transaction_start: OffsetDateTime,
}

impl Watchdog {
    /// Watches the open transaction of `connection`, which is from `pool`.
    pub(crate) async fn start(connection: &mut PgConnection, pool: PgPool) -> sqlx::Result<Self> {
        let own = sqlx::query!(r#"select pg_backend_pid() as "pid!", now() as "start!""#).fetch_one(connection).await?;
        let backend = Backend { pool, pid: own.pid, transaction_start: own.start };
        let deadline = Arc::new(Mutex::new(Some(next_deadline())));
        let overdue = CancellationToken::new();
        let task = tokio::spawn(watch(backend.clone(), Arc::clone(&deadline), overdue.clone()));
        Ok(Self { backend, deadline, overdue, _task: AbortOnDropHandle::new(task) })
    }

    /// Waits for one handler. Returns `None` if it is too slow, and the transaction must then be rolled back.
    pub(crate) async fn wait_for<F: Future>(&self, handler: F) -> Option<F::Output> {
        *self.deadline.lock().await = Some(next_deadline());
        // A handler that has ended may have caught the error of its cancelled statement.
        self.overdue.run_until_cancelled(handler).await.filter(|_| !self.overdue.is_cancelled())
    }

    /// Stops watching, after any cancellation that has begun.
    pub(crate) async fn stop(&self) {
        *self.deadline.lock().await = None;
    }

    /// Stops watching, and cancels the statement that an abandoned handler may have left running.
    pub(crate) async fn interrupt(&self) {
        self.stop().await;
        if !self.overdue.is_cancelled() {
            self.backend.cancel_statement().await;
        }
    }
}

fn next_deadline() -> Instant {
    Instant::now() + patience::limit(HANDLER_MAX)
}

async fn watch(backend: Backend, deadline: Arc<Mutex<Option<Instant>>>, overdue: CancellationToken) {
    loop {
        let locked = deadline.lock().await;
        let Some(due) = *locked else { return };
        if due <= Instant::now() {
            overdue.cancel();
            return backend.cancel_statement().await;
        }
        drop(locked);
        sleep_until(due).await;
    }
}

impl Backend {
    async fn cancel_statement(&self) {
        if let Err(error) = timeout(CANCEL_TIMEOUT, self.signal()).await.unwrap_or(Err(sqlx::Error::PoolTimedOut)) {
            tracing::warn!(%error, "a slow handler's statement could not be cancelled, so its batch waits for it");
        }
    }

    async fn signal(&self) -> sqlx::Result<()> {
        let cancel = sqlx::query!(
            "select pg_cancel_backend(pid) from pg_stat_activity where pid = $1 and xact_start = $2",
            self.pid,
            self.transaction_start,
        );
        if let Some(mut idle) = self.pool.try_acquire() {
            return cancel.fetch_all(&mut *idle).await.map(drop);
        }
        // Every connection of the pool may be waiting for this transaction's locks.
        let mut extra = PgConnection::connect_with(&self.pool.connect_options()).await?;
        cancel.fetch_all(&mut extra).await?;
        extra.close().await
    }
}
