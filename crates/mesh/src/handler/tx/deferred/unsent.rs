//! The statements that a shared transaction holds back, as one simple query.
//!
//! sqlx waits for the result of each bound statement before it sends the next. So each write is prepared in SQL instead, and
//! held back as `execute name(values)`. The server reports the number of rows for each of them.

use std::fmt::Write;

use futures_util::TryStreamExt;
use sha2::{Digest, Sha256};
use sqlx::{AssertSqlSafe, Executor, PgConnection};

use super::literal::{Literal, quoted};
use super::statement::is_write_without_result;
use crate::handler::tx::Writes;

/// The length of the query at which it is sent, which limits the memory of a handler that writes in a loop.
const BYTES_MAX: usize = 1 << 20;

/// The default holds back no writes.
#[derive(Debug, Default)]
pub(crate) struct Unsent {
    accepts_writes: bool,
    query: String,
    /// For each statement of the query, the number of rows that it has to change, if any.
    rows: Vec<Option<u64>>,
    prepared: Vec<Prepared>,
    /// Stays set if a handler drops the future that sends the query, and with it the writes of others.
    is_sending: bool,
}

/// A write that this transaction has prepared.
#[derive(Debug)]
struct Prepared {
    sql: &'static str,
    types: Vec<&'static str>,
    name: String,
}

impl Unsent {
    pub(crate) fn new(writes: Writes) -> Self {
        Self { accepts_writes: writes == Writes::HeldBack, ..Self::default() }
    }

    pub(super) fn accepts_writes(&self) -> bool {
        self.accepts_writes
    }

    pub(super) fn is_full(&self) -> bool {
        self.query.len() >= BYTES_MAX
    }

    /// Appends a write. Returns false if it has to run at once.
    pub(super) fn hold(&mut self, sql: &'static str, values: &[Literal], rows: Option<u64>) -> bool {
        let types = || values.iter().map(|value| value.type_name);
        let known = self.prepared.iter().position(|it| it.sql == sql && types().eq(it.types.iter().copied()));
        let Some(index) = known.or_else(|| is_write_without_result(sql).then(|| self.prepare(sql, types().collect())))
        else {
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

    /// Sends the query. Fails if a statement fails or changes another number of rows.
    pub(super) async fn send(&mut self, connection: &mut PgConnection) -> sqlx::Result<()> {
        if self.is_sending {
            return Err(sqlx::Error::Protocol("deferred writes were cancelled while they were sent".to_owned()));
        }
        if self.rows.is_empty() {
            return Ok(());
        }
        let (query, rows) = (std::mem::take(&mut self.query), std::mem::take(&mut self.rows));
        self.is_sending = true;
        let results = connection.execute_many(sqlx::raw_sql(AssertSqlSafe(query)));
        let changed: sqlx::Result<Vec<u64>> = results.map_ok(|result| result.rows_affected()).try_collect().await;
        self.is_sending = false;
        let changed = changed?;
        let is_met = |(changed, rows): (&u64, &Option<u64>)| rows.is_none_or(|rows| rows == *changed);
        if changed.len() == rows.len() && changed.iter().zip(&rows).all(is_met) {
            return Ok(());
        }
        Err(sqlx::Error::Protocol("a deferred write changed another number of rows than it demands".to_owned()))
    }
}

/// A list of types or values. PostgreSQL refuses empty parentheses.
fn in_parentheses<'a>(items: impl Iterator<Item = &'a str>) -> String {
    let items: Vec<&str> = items.collect();
    if items.is_empty() { String::new() } else { format!("({})", items.join(",")) }
}
