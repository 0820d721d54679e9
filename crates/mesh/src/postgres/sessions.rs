//! Begins and ends transactions, and runs frequent statements, on connections that are [kept](super::kept) between them.

use std::ops::{Deref, DerefMut};

use sqlx::pool::PoolConnection;
use sqlx::{AssertSqlSafe, PgConnection, PgPool, Postgres, Transaction};

use super::kept::{Keeper, Place, Pooled};
use crate::base::links::Links;

/// The most connections that are kept for transactions.
const KEPT_MAX: u32 = 4;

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

impl Begin {
    /// The same statements for every session.
    pub(crate) const fn always(statements: &'static str) -> Self {
        Self { general: statements, without_timeout: statements }
    }
}

/// A pool, and the connections that are kept out of it.
#[derive(Debug, Clone)]
pub(crate) struct Sessions {
    links: Links,
    transactions: Keeper<Session>,
    /// One backend runs the frequent statements outside transactions, so that only this one has to plan them.
    statements: Keeper<PoolConnection<Postgres>>,
}

/// A connection in a transaction. Dropping it rolls back, and returns the connection to the pool.
#[derive(Debug)]
pub(crate) struct Session {
    /// A kept connection stays inside this value, so sqlx goes on making savepoints of a handler's nested transactions.
    transaction: Transaction<'static, Postgres>,
    place: Option<Place>,
    /// Whether the role or the database sets a `statement_timeout`. Asked at the second use.
    has_timeout: Option<bool>,
}

impl Sessions {
    /// Keeps no connection.
    pub(crate) fn of(pool: PgPool) -> Self {
        Self::keeping(pool, Links::default(), 0)
    }

    /// Keeps connections of a pool whose connections `links` may abandon.
    pub(crate) fn over(pool: PgPool, links: Links) -> Self {
        Self::keeping(pool, links, KEPT_MAX)
    }

    fn keeping(pool: PgPool, links: Links, most: u32) -> Self {
        let statements = Keeper::new(pool.clone(), links.clone(), most.min(1));
        Self { transactions: Keeper::new(pool, links.clone(), most), statements, links }
    }

    pub(crate) fn pool(&self) -> &PgPool {
        self.transactions.pool()
    }

    /// Runs frequent, short statements outside a transaction.
    pub(crate) async fn run<T>(&self, work: impl AsyncFnOnce(&mut PgConnection) -> sqlx::Result<T>) -> sqlx::Result<T> {
        self.statements.run(work).await
    }

    /// Begins a transaction. If a kept connection fails or does not answer, the pool provides another.
    pub(crate) async fn begin(&self, begin: Begin) -> sqlx::Result<Session> {
        if let Some((mut session, place)) = self.transactions.take() {
            match self.links.unless_forgotten(session.begin_again(begin)).await {
                Ok(()) => return Ok(Session { place: Some(place), ..session }),
                Err(error) => tracing::debug!(%error, "a kept connection failed; the pool provides another"),
            }
        }
        let beginning = async {
            let transaction = self.pool().begin_with(begin.general).await?;
            Ok(Session { transaction, place: None, has_timeout: None })
        };
        let (session, place) = self.transactions.admit(beginning).await?;
        Ok(Session { place, ..session })
    }

    /// Runs the `last` statements and commits. After a failed statement COMMIT rolls back and still reports success, while any
    /// other statement is an error. So pass at least [`CHECK`], unless the previous statement is known to have succeeded.
    pub(crate) async fn commit_after(&self, mut session: Session, last: &[&str]) -> sqlx::Result<()> {
        let Some(place) = session.place.take().filter(|place| self.transactions.may_keep(place)) else {
            if !last.is_empty() {
                sqlx::raw_sql(AssertSqlSafe(last.join("; "))).execute(&mut *session).await?;
            }
            return session.transaction.commit().await;
        };
        sqlx::raw_sql(AssertSqlSafe([last, &["commit"]].concat().join("; "))).execute(&mut *session).await?;
        self.transactions.keep(session, place);
        Ok(())
    }
}

impl Session {
    async fn begin_again(&mut self, begin: Begin) -> sqlx::Result<()> {
        let connection = &mut *self.transaction;
        if self.has_timeout.is_none() {
            let asked = sqlx::query_scalar!(r#"select current_setting('statement_timeout') <> '0' as "has_timeout!""#);
            self.has_timeout = Some(asked.fetch_one(&mut *connection).await?);
        }
        let has_none = self.has_timeout == Some(false);
        sqlx::raw_sql(if has_none { begin.without_timeout } else { begin.general }).execute(connection).await?;
        Ok(())
    }

    pub(crate) async fn rollback(self) -> sqlx::Result<()> {
        self.transaction.rollback().await
    }
}

impl Pooled for Session {
    /// Opens a transaction before the drop: sqlx assumes one and rolls it back, which would otherwise log a server warning.
    async fn give_back(mut self) -> sqlx::Result<()> {
        sqlx::raw_sql("begin").execute(&mut *self).await.map(drop)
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
