//! What belongs to the beginning of a transaction, whoever it is for.

use sqlx::{Postgres, Transaction};
use tokio::time::Instant;

use crate::base::metrics;

/// The inbox and the outbox rest on row locks and fresh reads. Under a stricter default of the database, transactions about
/// unrelated keys would fail each other.
macro_rules! begin_read_committed {
    () => {
        "begin isolation level read committed"
    };
}
pub(super) use begin_read_committed;

/// Begins a transaction, whatever the default of the database is.
pub(crate) const BEGIN: &str = begin_read_committed!();

/// Gives the statements of a delivery a limit, unless the role has one. Only the server can end a statement: one without an end
/// would keep its claim for good, and each further attempt would wait for that with another connection, until none is left.
///
/// A minute is the grace of an execution that took too long. Set for the transaction, it also passes a pooler.
macro_rules! limit_statements {
    () => {
        "select set_config('statement_timeout', '60s', true) where current_setting('statement_timeout') = '0'"
    };
}
pub(super) use limit_statements;

/// Waits for a transaction and measures the wait, most of all one that was in vain: nothing else shows that the connections
/// are used up.
pub(super) async fn begun(
    beginning: impl Future<Output = sqlx::Result<Transaction<'static, Postgres>>>,
) -> sqlx::Result<Transaction<'static, Postgres>> {
    let since = Instant::now();
    let begun = beginning.await;
    metrics::pool_wait(since.elapsed());
    begun
}
