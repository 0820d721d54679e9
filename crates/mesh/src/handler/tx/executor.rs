//! Makes [`Tx`] an executor of sqlx, so that the runtime sees a handler's statements before the database does.

use std::ops::{Deref, DerefMut};

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryFutureExt, TryStreamExt};
use sqlx::error::BoxDynError;
use sqlx::postgres::{PgArguments, PgQueryResult, PgRow, PgStatement, PgTypeInfo};
use sqlx::{Describe, Either, Execute, Executor, PgConnection, Postgres, SqlStr};

use super::Tx;
use super::interrupt::Interrupt;

/// A query that has been taken apart, because sqlx gives its text only in exchange for the query. With this one type, sqlx's
/// protocol code is compiled here, and not again in the service's crate.
struct Query {
    sql: SqlStr,
    statement: Option<PgStatement>,
    arguments: Result<Option<PgArguments>, BoxDynError>,
    persistent: bool,
}

impl Query {
    fn of<'q>(mut query: impl Execute<'q, Postgres>) -> Self {
        let statement = query.statement().cloned();
        let arguments = query.take_arguments();
        let persistent = query.persistent();
        Self { sql: query.sql(), statement, arguments, persistent }
    }
}

impl Execute<'_, Postgres> for Query {
    fn sql(self) -> SqlStr {
        self.sql
    }

    fn statement(&self) -> Option<&PgStatement> {
        self.statement.as_ref()
    }

    fn take_arguments(&mut self) -> Result<Option<PgArguments>, BoxDynError> {
        std::mem::replace(&mut self.arguments, Ok(None))
    }

    fn persistent(&self) -> bool {
        self.persistent
    }
}

impl Tx {
    /// The connection, for the runtime's own statements during a handler. They leave the session alone, and so are not examined.
    pub(crate) async fn connection(&mut self) -> sqlx::Result<&mut PgConnection> {
        self.count_use();
        self.send_deferred().await?;
        Ok(&mut self.inner)
    }

    /// The connection for a handler's statement in a shared transaction, and where to report its error.
    async fn connection_for(&mut self, sql: &SqlStr) -> sqlx::Result<(&mut PgConnection, &Interrupt)> {
        self.admit(sql).await?;
        self.send_deferred().await?;
        Ok((&mut self.inner, &self.interrupt))
    }

    fn stream(&mut self, query: Query) -> BoxStream<'_, sqlx::Result<Either<PgQueryResult, PgRow>>> {
        if self.sharing.is_none() {
            return self.inner.fetch_many(query);
        }
        let results = async move {
            let (connection, interrupt) = self.connection_for(&query.sql).await?;
            Ok(connection.fetch_many(query).inspect_err(|error| interrupt.raise_for(error)))
        };
        results.try_flatten_stream().boxed()
    }

    fn first_row(&mut self, query: Query) -> BoxFuture<'_, sqlx::Result<Option<PgRow>>> {
        if self.sharing.is_none() {
            return self.inner.fetch_optional(query);
        }
        Box::pin(async move {
            let (connection, interrupt) = self.connection_for(&query.sql).await?;
            connection.fetch_optional(query).await.inspect_err(|error| interrupt.raise_for(error))
        })
    }
}

impl<'c> Executor<'c> for &'c mut Tx {
    type Database = Postgres;

    fn fetch_many<'e, 'q: 'e, E>(self, query: E) -> BoxStream<'e, sqlx::Result<Either<PgQueryResult, PgRow>>>
    where
        'c: 'e,
        E: 'q + Execute<'q, Postgres>,
    {
        self.stream(Query::of(query))
    }

    fn fetch_optional<'e, 'q: 'e, E>(self, query: E) -> BoxFuture<'e, sqlx::Result<Option<PgRow>>>
    where
        'c: 'e,
        E: 'q + Execute<'q, Postgres>,
    {
        self.first_row(Query::of(query))
    }

    fn prepare_with<'e>(self, sql: SqlStr, parameters: &'e [PgTypeInfo]) -> BoxFuture<'e, sqlx::Result<PgStatement>>
    where
        'c: 'e,
    {
        Box::pin(async move { self.connection_for(&sql).await?.0.prepare_with(sql, parameters).await })
    }

    fn describe<'e>(self, sql: SqlStr) -> BoxFuture<'e, sqlx::Result<Describe<Postgres>>>
    where
        'c: 'e,
    {
        Box::pin(async move { self.connection_for(&sql).await?.0.describe(sql).await })
    }
}

impl Deref for Tx {
    type Target = PgConnection;

    fn deref(&self) -> &PgConnection {
        &self.inner
    }
}

impl DerefMut for Tx {
    /// Takes the bare connection. A handler that does so [shares no transaction](crate::Subscriber::SHARES_TRANSACTIONS).
    fn deref_mut(&mut self) -> &mut PgConnection {
        if self.sharing_handler().is_some() {
            self.abort_for_bare_connection();
        }
        &mut self.inner
    }
}
