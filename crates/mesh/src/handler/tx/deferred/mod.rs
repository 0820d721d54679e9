//! Deferred writes: statements whose results a handler does not read, so that those of a whole batch travel together.
//!
//! A write is held back only in a transaction that is rerun when anything in it fails. In the rerun, and in every other
//! transaction, it runs at once with ordinary binding. So an error always reaches the handler that caused it.

mod statement;
mod unsent;
mod value;

use futures_util::future::BoxFuture;
use sqlx::error::BoxDynError;
use sqlx::postgres::PgArguments;
use sqlx::{Arguments, Encode, Postgres, SqlStr, Type};

use super::{Interruption, Tx};
use value::Value;

pub(super) use unsent::Unsent;
pub(crate) use unsent::Writes;

/// Why a deferred write failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DeferError {
    /// The statement failed, and with it the transaction.
    #[error("a deferred write failed")]
    Database(#[from] sqlx::Error),
    /// The statement changed another number of rows than [`Deferred::rows`] demands.
    #[error("a deferred write changed {changed} rows instead of {demanded}: {sql}")]
    Rows {
        /// The statement, without its values.
        sql: &'static str,
        /// The number of rows that it had to change.
        demanded: u64,
        /// The number of rows that it changed.
        changed: u64,
    },
}

/// A write that [`Tx::defer`] has begun. Bind its values, then await it.
#[derive(Debug)]
#[must_use = "a deferred write does nothing unless it is awaited"]
pub struct Deferred<'t> {
    tx: &'t mut Tx,
    sql: &'static str,
    arguments: Result<PgArguments, BoxDynError>,
    /// The same values as text, as long as the write can still be held back.
    values: Option<Vec<Value>>,
    rows: Option<u64>,
}

impl Tx {
    /// Hands over a statement whose result the handler does not read. Under load the writes of all handlers in a
    /// [shared transaction](crate::Subscriber::SHARES_TRANSACTIONS) then reach the database together.
    ///
    /// The outcome is that of running the statement here. It runs in order, before the handler's next statement. If
    /// it fails in a shared transaction, that is rolled back, and the handler runs again and gets the error from this call.
    ///
    /// These are held back: one `insert`, `update`, `delete` or `merge`, which may begin with `with` and returns no rows. Its values
    /// are booleans, numbers, text, bytes, UUIDs, JSON, dates, timestamps, or arrays of those without null elements. Any other
    /// statement or value works too, and runs at once. Bind an enum as text, and cast it in the statement.
    ///
    /// The values are bound, so no query text shows them. Held writes also work through `PgBouncer` in transaction mode.
    ///
    /// Every ordinary statement first sends the writes that are held back, so a handler that also reads gains little. Writes are never
    /// held back in a replay, a rehearsal, a rebuild or a recovery. In a test, `TestBed::deliver_batch` holds them back, and
    /// `TestBed::deliver` runs them at once.
    ///
    /// # Examples
    /// ```
    /// use sagamesh::{Failure, Handled, Tx};
    ///
    /// async fn charge(tx: &mut Tx, account: &str, amount: i64) -> Result<Handled, Failure> {
    ///     tx.defer("insert into payment (account, amount) values ($1, $2)").bind(account).bind(amount).await?;
    ///     // The delivery fails if there is no such account.
    ///     tx.defer("update account set balance = balance - $2 where id = $1").bind(account).bind(amount).rows(1).await?;
    ///     Ok(Handled::Effect)
    /// }
    /// ```
    pub fn defer(&mut self, sql: &'static str) -> Deferred<'_> {
        let values = self.unsent.accepts_writes().then(Vec::new);
        Deferred { tx: self, sql, arguments: Ok(PgArguments::default()), values, rows: None }
    }

    /// Sends the writes that are held back. Fails if one of them fails, or the transaction was interrupted earlier.
    pub(crate) async fn send_deferred(&mut self) -> sqlx::Result<()> {
        self.unless_interrupted().await?;
        let Err(error) = self.unsent.send(&mut self.inner).await else { return Ok(()) };
        // The write may be another handler's, so the running one must not get its error.
        self.interrupt.raise(Interruption::HeldWrite);
        tokio::task::yield_now().await;
        Err(error)
    }
}

impl Deferred<'_> {
    /// Binds the next value, as [`sqlx::query::Query::bind`] does.
    pub fn bind<'v, T: Encode<'v, Postgres> + Type<Postgres>>(mut self, value: T) -> Self {
        self.values = self.values.and_then(|mut values| {
            values.push(Value::of(&value)?);
            Some(values)
        });
        self.arguments = self.arguments.and_then(|mut arguments| arguments.add(value).map(|()| arguments));
        self
    }

    /// Demands that the statement changes exactly this many rows. Otherwise it fails with [`DeferError::Rows`].
    ///
    /// This is for what must never happen. Where a handler decides by the number of rows, an ordinary statement is faster.
    pub fn rows(self, rows: u64) -> Self {
        Self { rows: Some(rows), ..self }
    }

    async fn run(self) -> Result<(), DeferError> {
        let Self { tx, sql, arguments, values, rows } = self;
        let arguments = arguments.map_err(sqlx::Error::Encode)?;
        tx.admit(&SqlStr::from_static(sql)).await?;
        if values.is_some_and(|values| tx.unsent.hold(sql, values, rows)) {
            if tx.unsent.is_full() {
                tx.send_deferred().await?;
            }
            return Ok(());
        }
        let query = sqlx::query_with(sql, arguments).persistent(!statement::may_return_rows(sql));
        let changed = query.execute(tx).await?.rows_affected();
        match rows {
            Some(demanded) if demanded != changed => Err(DeferError::Rows { sql, demanded, changed }),
            _ => Ok(()),
        }
    }
}

impl<'t> IntoFuture for Deferred<'t> {
    type Output = Result<(), DeferError>;
    type IntoFuture = BoxFuture<'t, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}
