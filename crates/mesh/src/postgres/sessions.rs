//! Begins and ends transactions, and keeps a few connections out of the pool between them.
//!
//! The pool tests every returned connection with a round trip, and hands connections out in turn, so each transaction meets a
//! backend whose caches have gone cold. A kept connection skips the test, and the one that was used last is used first.

use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use sqlx::{AssertSqlSafe, PgConnection, PgPool, Postgres, Transaction};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::base::links::Links;
use crate::base::warm::{KEPT_FOR, is_exhausted};

/// The maximum number of kept connections. They are also at most a quarter of the pool, which serves everything else.
const KEPT_MAX: u32 = 4;

/// How long a kept connection may be unused while the pool has none left.
const IDLE_MAX: Duration = Duration::from_millis(250);

/// A statement that fails only when its transaction has failed.
pub(crate) const CHECK: &str = "select";

/// The statements that begin one kind of transaction.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Begin {
    /// For any session.
    pub(crate) general: &'static str,
    /// The same for a session that is known to have no `statement_timeout`. The server does not have to plan it.
    pub(crate) without_timeout: &'static str,
}

/// A pool, and the connections that are kept out of it.
#[derive(Debug, Clone)]
pub(crate) struct Sessions {
    pool: PgPool,
    links: Links,
    slots: Arc<Semaphore>,
    /// With the time of their last use, oldest first.
    idle: Arc<Mutex<Vec<(Session, Instant)>>>,
}

/// A connection in a transaction. Dropping it rolls back, and returns the connection to the pool.
#[derive(Debug)]
pub(crate) struct Session {
    /// A kept connection stays inside this value, so sqlx goes on making savepoints of a handler's nested transactions.
    transaction: Transaction<'static, Postgres>,
    kept: Option<KeptConnection>,
    /// It lasts while the connection is kept, which any failure ends.
    pub(crate) clean_up: Option<Arc<Reset>>,
}

/// The statements that reset a session between two handlers of a shared transaction.
#[derive(Debug)]
pub(crate) struct Reset {
    pub(crate) statements: Vec<String>,
    /// A cheaper query that will do unless a handler has asked for another durability.
    pub(crate) quick: Arc<str>,
}

#[derive(Debug)]
struct KeptConnection {
    _slot: OwnedSemaphorePermit,
    since: Instant,
    /// Whether the role or the database sets a `statement_timeout`. Asked at the second use.
    has_timeout: Option<bool>,
}

impl Sessions {
    /// Keeps no connection.
    pub(crate) fn of(pool: PgPool) -> Self {
        Self::over(pool, Links::default())
    }

    /// Like [`Sessions::of`], for a pool whose connections `links` may abandon.
    pub(crate) fn over(pool: PgPool, links: Links) -> Self {
        Self { pool, links, slots: Arc::new(Semaphore::new(0)), idle: Arc::default() }
    }

    pub(crate) fn pool(&self) -> &PgPool {
        &self.pool
    }

    /// Keeps connections until `stop`, and returns idle ones when the pool needs them.
    pub(crate) async fn keep(self, stop: CancellationToken) {
        self.slots.add_permits(KEPT_MAX.min(self.pool.options().get_max_connections() / 4) as usize);
        while stop.run_until_cancelled(tokio::time::sleep(IDLE_MAX / 2)).await.is_some() {
            self.idle().retain(|(session, _)| self.trusts(session));
            if is_exhausted(&self.pool) {
                self.release(IDLE_MAX);
            }
        }
        self.slots.close();
        self.release(Duration::ZERO);
    }

    fn release(&self, idle_for: Duration) {
        for (session, _) in self.idle().extract_if(.., |(_, since)| since.elapsed() >= idle_for) {
            if self.trusts(&session) {
                tokio::spawn(self.links.bound(session.release()));
            }
        }
    }

    fn trusts(&self, session: &Session) -> bool {
        session.kept.as_ref().is_some_and(|kept| self.links.trusts(kept.since.elapsed()))
    }

    fn idle(&self) -> MutexGuard<'_, Vec<(Session, Instant)>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) async fn begin(&self, begin: Begin) -> sqlx::Result<Session> {
        let last = self.idle().pop();
        if let Some((mut session, _)) = last.filter(|(session, _)| self.trusts(session)) {
            match session.begin_again(begin).await {
                Ok(()) => return Ok(session),
                Err(error) => tracing::debug!(%error, "a kept connection failed; the pool provides another"),
            }
        }
        let since = Instant::now();
        let transaction = self.pool.begin_with(begin.general).await?;
        let slot = Arc::clone(&self.slots).try_acquire_owned().ok();
        let kept = slot.map(|slot| KeptConnection { _slot: slot, since, has_timeout: None });
        Ok(Session { transaction, kept, clean_up: None })
    }

    /// Runs the `last` statements and commits. After a failed statement COMMIT rolls back and still reports success, while any
    /// other statement is an error. So pass at least [`CHECK`], unless the previous statement is known to have succeeded.
    pub(crate) async fn commit_after(&self, mut session: Session, last: &[&str]) -> sqlx::Result<()> {
        let is_kept = session.kept.as_ref().is_some_and(|kept| kept.since.elapsed() < KEPT_FOR);
        if !is_kept || self.slots.is_closed() {
            if !last.is_empty() {
                sqlx::raw_sql(AssertSqlSafe(last.join("; "))).execute(&mut *session).await?;
            }
            return session.transaction.commit().await;
        }
        sqlx::raw_sql(AssertSqlSafe([last, &["commit"]].concat().join("; "))).execute(&mut *session).await?;
        self.idle().push((session, Instant::now()));
        Ok(())
    }
}

impl Session {
    async fn begin_again(&mut self, begin: Begin) -> sqlx::Result<()> {
        let connection = &mut *self.transaction;
        if let Some(KeptConnection { has_timeout: unknown @ None, .. }) = &mut self.kept {
            let asked = sqlx::query_scalar!(r#"select current_setting('statement_timeout') <> '0' as "has_timeout!""#);
            *unknown = Some(asked.fetch_one(&mut *connection).await?);
        }
        let has_none = self.kept.as_ref().is_some_and(|kept| kept.has_timeout == Some(false));
        sqlx::raw_sql(if has_none { begin.without_timeout } else { begin.general }).execute(connection).await?;
        Ok(())
    }

    /// Opens a transaction before the drop: sqlx assumes one and rolls it back, which would otherwise log a server warning.
    async fn release(mut self) -> sqlx::Result<()> {
        sqlx::raw_sql("begin").execute(&mut *self).await.map(drop)
    }

    pub(crate) async fn rollback(self) -> sqlx::Result<()> {
        self.transaction.rollback().await
    }
}

impl Deref for Session {
    type Target = PgConnection;

    fn deref(&self) -> &PgConnection {
        &self.transaction
    }
}

impl DerefMut for Session {
    fn deref_mut(&mut self) -> &mut PgConnection {
        &mut self.transaction
    }
}

#[cfg(test)]
mod tests;
