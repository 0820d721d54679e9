//! The statements that a shared transaction holds back, as one simple query.
//!
//! sqlx waits for the result of each bound statement before it sends the next. So each write is prepared in SQL instead, and
//! held back as `execute name(values)`. The server reports the number of rows for each of them.

use std::fmt::Write;

use futures_util::TryStreamExt;
use sha2::{Digest, Sha256};
use sqlx::{AssertSqlSafe, Executor, PgConnection};
use tokio::runtime::{Handle, RuntimeFlavor};

use super::literal::{Literal, quoted};
use super::statement::is_plain_write;
use crate::base::links::Links;

/// The length of the query at which it is sent, which limits the memory of a handler that writes in a loop.
const BYTES_MAX: usize = 1 << 20;

/// The default holds back no writes.
#[derive(Debug, Default)]
pub(crate) struct Unsent {
    /// Present while writes are held back.
    runtime: Option<Handle>,
    query: String,
    /// For each statement of the query, the number of rows that it has to change, if any.
    rows: Vec<Option<u64>>,
    prepared: Vec<Prepared>,
    /// The error of a query that was sent during a handler. It may be the fault of an earlier one, and fails the transaction.
    failure: Option<sqlx::Error>,
}

/// A write that this transaction has prepared.
#[derive(Debug)]
struct Prepared {
    sql: &'static str,
    types: Vec<&'static str>,
    name: String,
}

impl Unsent {
    /// Holds writes back, unless the runtime has a single thread, which [`Unsent::send_blocking`] must not block.
    pub(crate) fn holding_writes() -> Self {
        let runtime = Some(Handle::current()).filter(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread);
        Self { runtime, ..Self::default() }
    }

    pub(super) fn accepts_writes(&self) -> bool {
        self.runtime.is_some()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.query.len() >= BYTES_MAX
    }

    /// Appends a write. Returns false if it has to run at once.
    pub(super) fn hold(&mut self, sql: &'static str, values: &[Literal], rows: Option<u64>) -> bool {
        let types = || values.iter().map(|value| value.type_name);
        let known = self.prepared.iter().position(|it| it.sql == sql && types().eq(it.types.iter().copied()));
        let Some(index) = known.or_else(|| is_plain_write(sql).then(|| self.prepare(sql, types().collect()))) else {
            return false;
        };
        let values = in_parentheses(values.iter().map(|value| value.text.as_str()));
        // Writing to a string cannot fail.
        let _ = write!(self.query, "execute {}{values};", self.prepared[index].name);
        self.rows.push(rows);
        true
    }

    /// Prepares a write in each transaction that uses it, because a pooler may give each one another backend. The name depends
    /// only on the content, so it means the same to all clients and builds that share a backend.
    fn prepare(&mut self, sql: &'static str, types: Vec<&'static str>) -> usize {
        let definition = format!("{} as {sql}", in_parentheses(types.iter().copied()));
        let digest = Sha256::digest(&definition);
        let name = format!("mesh_{}", hex::encode(&digest[..16]));
        self.push(&format!("select mesh.prepare_once('{name}', {})", quoted(&definition)));
        self.prepared.push(Prepared { sql, types, name });
        self.prepared.len() - 1
    }

    /// Appends one of the runtime's own statements.
    pub(crate) fn push(&mut self, statement: &str) {
        self.query.extend([statement, ";"]);
        self.rows.push(None);
    }

    /// Sends the query. Fails if a statement fails or changes another number of rows, or did so earlier.
    pub(crate) async fn send(&mut self, connection: &mut PgConnection) -> sqlx::Result<()> {
        let (query, rows) = (std::mem::take(&mut self.query), std::mem::take(&mut self.rows));
        if let Some(failure) = self.failure.take() {
            return Err(failure);
        }
        if rows.is_empty() {
            return Ok(());
        }
        // A handler may drop this future, and with it the writes of others. The transaction must not commit then.
        self.failure = Some(sqlx::Error::Protocol("deferred writes were cancelled while they were sent".to_owned()));
        let results = connection.execute_many(sqlx::raw_sql(AssertSqlSafe(query)));
        let changed: sqlx::Result<Vec<u64>> = results.map_ok(|result| result.rows_affected()).try_collect().await;
        self.failure = None;
        let changed = changed?;
        let is_met = |(changed, rows): (&u64, &Option<u64>)| rows.is_none_or(|rows| rows == *changed);
        if changed.len() == rows.len() && changed.iter().zip(&rows).all(is_met) {
            return Ok(());
        }
        Err(sqlx::Error::Protocol("a deferred write changed another number of rows than it demands".to_owned()))
    }

    /// Sends the query during a handler, which must not be able to swallow the failure of another.
    pub(super) async fn send_keeping_failure(&mut self, connection: &mut PgConnection) {
        self.failure = self.send(connection).await.err();
    }

    /// Sends the query when a handler takes the connection, which it does through a dereference that cannot await. The runtime
    /// moves this thread's other tasks elsewhere meanwhile. Later writes run at once, so a transaction blocks at most once.
    pub(crate) fn send_blocking(&mut self, connection: &mut PgConnection, links: &Links) {
        if !self.is_empty()
            && let Some(runtime) = self.runtime.take()
        {
            let sent = links.bound(self.send(connection));
            self.failure = tokio::task::block_in_place(|| runtime.block_on(sent)).err();
        }
    }
}

/// A list of types or values. PostgreSQL refuses empty parentheses.
fn in_parentheses<'a>(items: impl Iterator<Item = &'a str>) -> String {
    let items: Vec<&str> = items.collect();
    if items.is_empty() { String::new() } else { format!("({})", items.join(",")) }
}
