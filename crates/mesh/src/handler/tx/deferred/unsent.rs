//! The statements that a shared transaction holds back, as one simple query.
//!
//! sqlx waits for the result of each bound statement before it sends the next. So each write is prepared in SQL instead, and
//! held back as `execute name(arguments)`. The server reports the number of rows for each of them.
//!
//! PostgreSQL logs the text of a query that fails, and shows it to other sessions. So a bound statement first stores the values in
//! settings of the transaction, and the query only names those.

use std::borrow::Borrow;
use std::fmt::Write;

use futures_util::TryStreamExt;
use sha2::{Digest, Sha256};
use sqlx::{AssertSqlSafe, Executor, PgConnection};

use super::statement::is_write_without_result;
use super::value::Value;

/// Whether a shared transaction holds [deferred writes](crate::Tx::defer) back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Writes {
    HeldBack,
    /// Slower, but an error shows which handler has caused it.
    AtOnce,
}

/// The length of the query and its values at which it is sent, which limits the memory of a handler that writes in a loop.
const BYTES_MAX: usize = 1 << 20;

/// The number of values at which the query is sent. A backend remembers the name of each one's setting for as long as it lives.
const VALUES_MAX: usize = 512;

/// One for the values, and one for the query.
const ROUND_TRIPS: usize = 2;

/// Where each handler's query sends the write of the handler before it, ordinary writes are faster.
const FUTILE_SENDS_MAX: u32 = 4;

/// The default holds back no writes.
#[derive(Debug, Default)]
pub(crate) struct Unsent {
    accepts_writes: bool,
    /// How often in a row so few writes were sent that no round trip was saved.
    futile_sends: u32,
    query: String,
    /// The values of the settings that the query names.
    values: Vec<String>,
    bytes_of_values: usize,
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
        self.accepts_writes && self.futile_sends < FUTILE_SENDS_MAX
    }

    pub(super) fn is_full(&self) -> bool {
        self.query.len() + self.bytes_of_values >= BYTES_MAX || self.values.len() >= VALUES_MAX
    }

    /// Appends a write. Returns false if it has to run at once.
    pub(super) fn hold(&mut self, sql: &'static str, values: Vec<Value>, rows: Option<u64>) -> bool {
        let types = || values.iter().map(|value| value.type_name);
        let known = self.prepared.iter().position(|it| it.sql == sql && types().eq(it.types.iter().copied()));
        let Some(index) = known.or_else(|| is_write_without_result(sql).then(|| self.prepare(sql, types().collect())))
        else {
            return false;
        };
        let arguments = in_parentheses(&Vec::from_iter(values.into_iter().map(|value| self.argument(value))));
        // Writing to a string cannot fail.
        let _ = write!(self.query, "execute {}{arguments};", self.prepared[index].name);
        self.rows.push(rows);
        true
    }

    /// Keeps a value, and returns the expression that stands for it.
    fn argument(&mut self, value: Value) -> String {
        let Some(text) = value.text else { return "null".to_owned() };
        self.bytes_of_values += text.len();
        self.values.push(text);
        format!("pg_catalog.current_setting('mesh.value_{}')::{}", self.values.len(), value.type_name)
    }

    /// Prepares a write in each transaction that uses it, because a pooler may give each one another backend. The name depends
    /// only on the content, so it means the same to all clients and builds that share a backend.
    fn prepare(&mut self, sql: &'static str, types: Vec<&'static str>) -> usize {
        let definition = format!("{} as {sql}", in_parentheses(&types));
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
        if !self.values.is_empty() {
            let is_futile = self.rows.len() <= ROUND_TRIPS;
            self.futile_sends = if is_futile { self.futile_sends + 1 } else { 0 };
        }
        let query = std::mem::take(&mut self.query);
        let values = std::mem::take(&mut self.values);
        let rows = std::mem::take(&mut self.rows);
        self.bytes_of_values = 0;
        self.is_sending = true;
        let changed = run(connection, query, &values).await;
        self.is_sending = false;
        let changed = changed?;
        let is_met = |(changed, rows): (&u64, &Option<u64>)| rows.is_none_or(|rows| rows == *changed);
        if changed.len() == rows.len() && changed.iter().zip(&rows).all(is_met) {
            return Ok(());
        }
        Err(sqlx::Error::Protocol("a deferred write changed another number of rows than it demands".to_owned()))
    }
}

/// Returns the number of rows that each statement has changed.
async fn run(connection: &mut PgConnection, query: String, values: &[String]) -> sqlx::Result<Vec<u64>> {
    if !values.is_empty() {
        let store = sqlx::query!(
            "select from unnest($1::text[]) with ordinality as value (text, n) where set_config('mesh.value_' || n, text, true) is null",
            values
        );
        store.execute(&mut *connection).await?;
    }
    let results = connection.execute_many(sqlx::raw_sql(AssertSqlSafe(query)));
    results.map_ok(|result| result.rows_affected()).try_collect().await
}

/// A list of types or arguments. PostgreSQL refuses empty parentheses.
fn in_parentheses(items: &[impl Borrow<str>]) -> String {
    if items.is_empty() { String::new() } else { format!("({})", items.join(",")) }
}

/// Quotes as an escape string, whose meaning does not depend on `standard_conforming_strings`.
fn quoted(text: &str) -> String {
    format!("E'{}'", text.replace('\\', r"\\").replace('\'', "''"))
}
