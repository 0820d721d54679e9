//! Simulates many copies of a flow, by moving the numbers that each copy changes by the same amount.

use envelope::json::Json;
use sandbox::rows::{Reader, Rows, Unstable};
use sqlx::AssertSqlSafe;

use crate::database::Snapshot;
use crate::rows::quoted;
use crate::runner::Runner;

/// The most copies that are simulated by moving counters.
const SIMULATED_COPIES_MAX: u64 = 1 << 24;
/// The factor by which the number of simulated copies grows until the step is refused.
const GROWTH: u64 = 64;

/// A row in which each copy changes some numbers by the same amounts.
pub(super) struct CountingRow {
    table: String,
    /// The values that stay the same and so identify the row, as a JSON object.
    unchanged: String,
    counters: Vec<Counter>,
}

/// A column of a [`CountingRow`], with its values before and after one copy.
struct Counter {
    column: String,
    old: String,
    new: String,
}

/// The search for the greatest number of copies that leaves room for one more.
pub(super) struct Bisection<State> {
    most_allowed: u64,
    /// The state after that many.
    state: State,
    fewest_refused: Option<u64>,
}

impl<State> Bisection<State> {
    /// `state` has room for one more.
    pub(super) fn new(state: State) -> Self {
        Self { most_allowed: 0, state, fewest_refused: None }
    }

    pub(super) fn next_try(&self) -> Option<u64> {
        let copies = match self.fewest_refused {
            Some(refused) => refused.midpoint(self.most_allowed),
            None => self.most_allowed.max(1) * GROWTH,
        };
        (copies != self.most_allowed && copies <= SIMULATED_COPIES_MAX).then_some(copies)
    }

    /// `state` is None if that many copies leave no room.
    pub(super) fn record(&mut self, copies: u64, state: Option<State>) {
        match state {
            Some(state) => {
                self.most_allowed = copies;
                self.state = state;
            }
            None => self.fewest_refused = Some(copies),
        }
    }

    /// The number of copies, and the state after them. None if no limit has shown.
    pub(super) fn into_limit(self) -> Option<(u64, State)> {
        self.fewest_refused.map(|_| (self.most_allowed, self.state))
    }
}

/// The rows that count, by the snapshots of a service before and after one copy.
pub(super) async fn find(
    runner: &mut Runner,
    reader: &Reader,
    service: &str,
    [before, after]: [&Snapshot; 2],
) -> anyhow::Result<Vec<CountingRow>> {
    let old = read_rows(runner, reader, service, before).await?;
    let new = read_rows(runner, reader, service, after).await?;
    Ok(counting_rows(&old, &new))
}

/// Moves the counters as a number of copies would. Returns None if a constraint or a type forbids that.
pub(super) async fn simulate_copies(
    runner: &mut Runner,
    service: &str,
    from: &Snapshot,
    rows: &[CountingRow],
    copies: u64,
) -> anyhow::Result<Option<Snapshot>> {
    let database = runner.database(service)?;
    database.restore(from).await?;
    let mut is_allowed = true;
    for row in rows {
        let assignments: Vec<String> = row.counters.iter().map(|counter| counter.assignment(copies)).collect();
        let update = format!("update {} t set {} where to_jsonb(t.*) @> $1::jsonb", row.table, assignments.join(", "));
        match sqlx::query(AssertSqlSafe(update)).bind(&row.unchanged).execute(&mut database.connection).await {
            Ok(_) => {}
            Err(sqlx::Error::Database(_)) => is_allowed = false,
            Err(error) => return Err(error.into()),
        }
    }
    // The next restore relies on this, also after a refusal.
    let snapshot = database.save().await?;
    Ok(is_allowed.then_some(snapshot))
}

impl Counter {
    /// The SQL that moves the column by a number of copies. PostgreSQL does the arithmetic, so that decimals stay exact.
    fn assignment(&self, copies: u64) -> String {
        let Self { column, old, new } = self;
        let column = quoted(column);
        format!("{column} = {column} + {copies} * (({new})::numeric - ({old}))")
    }
}

async fn read_rows(runner: &mut Runner, reader: &Reader, service: &str, snapshot: &Snapshot) -> anyhow::Result<Rows> {
    let database = runner.database(service)?;
    database.restore(snapshot).await?;
    reader.read(&mut database.connection).await
}

/// The rows of the service's own tables in which numbers have changed from `old` to `new`.
fn counting_rows(old: &Rows, new: &Rows) -> Vec<CountingRow> {
    let removed = old.without(new, &Unstable::default());
    let added = new.without(old, &Unstable::default());
    let mut rows = Vec::new();
    for (table, old_row) in removed.iter().filter(|(table, _)| !table.starts_with("mesh.")) {
        // A table need not have a key, so the new version of a row is the one most like it.
        let candidates = added.iter().filter(|(other, _)| *other == table).map(|(_, row)| row);
        let Some(new_row) = candidates.max_by_key(|row| shared_fields(old_row, row).len()) else { continue };
        let counters = changed_numbers(old_row, new_row);
        if !counters.is_empty() {
            let unchanged = Json::Object(shared_fields(old_row, new_row)).to_string();
            rows.push(CountingRow { table: table.to_owned(), unchanged, counters });
        }
    }
    rows
}

fn shared_fields(one: &Json, other: &Json) -> Vec<(String, Json)> {
    one.fields().iter().filter(|(name, value)| other.get(name) == Some(value)).cloned().collect()
}

fn changed_numbers(old_row: &Json, new_row: &Json) -> Vec<Counter> {
    let mut counters = Vec::new();
    for (column, value) in old_row.fields() {
        if let Json::Number(old) = value
            && let Some(Json::Number(new)) = new_row.get(column)
            && old != new
        {
            counters.push(Counter { column: column.clone(), old: old.clone(), new: new.clone() });
        }
    }
    counters
}
