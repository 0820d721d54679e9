//! Finds the state in which a step succeeds one last time, as when one item is left. Only there do two steps sell it twice.

use envelope::json::Json;
use sandbox::rows::{Reader, Rows, Unstable};
use sqlx::AssertSqlSafe;

use super::pairs::Pair;
use super::setup::{Setup, run_as_planned};
use crate::database::Snapshot;
use crate::runner::Runner;

/// The most copies that run for real, which finds a limit on a number of rows.
const REAL_COPIES_MAX: u32 = 25;
/// The most copies that are simulated by moving counters.
const SIMULATED_COPIES_MAX: u64 = 1 << 24;
/// The factor by which the number of simulated copies grows until the step is refused.
const GROWTH: u64 = 64;

/// A row in which each copy changes some numbers by the same amounts.
struct CountingRow {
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

/// The database after a number of further copies.
struct Depleted {
    snapshot: Snapshot,
    copies: u64,
}

/// Adds copies of the flow to `setup` for as long as the pair's first step still succeeds. Returns None if no limit shows.
pub(super) async fn find_last_item(
    runner: &mut Runner,
    reader: &Reader,
    pair: &Pair<'_>,
    setup: &Setup,
) -> anyhow::Result<Option<Setup>> {
    let start_from =
        |last: Depleted| Setup { snapshot: last.snapshot, tasks: setup.tasks.clone(), further_copies: last.copies };
    let mut previous: Option<Depleted> = None;
    let mut current = Depleted { snapshot: setup.snapshot.clone(), copies: 0 };
    // Copy number 1 is the pair's second side.
    for number in 2..REAL_COPIES_MAX + 2 {
        let Some(next) = run_copy(runner, pair, number, &current.snapshot).await? else {
            // Nothing is left now, so one item was left a copy earlier. The state without any copy has raced already.
            return Ok(previous.filter(|last| last.copies > 0).map(start_from));
        };
        // Counters are read off the second copy, because the first may have inserted their rows.
        if current.copies == 1 {
            let old = read_rows(runner, reader, pair.service(), &current.snapshot).await?;
            let new = read_rows(runner, reader, pair.service(), &next).await?;
            let last = bisect_counters(runner, pair, setup, &current, &counting_rows(&old, &new)).await?;
            // A step that is refused says so in an event. Without events, further copies would show no limit.
            if last.is_some() || pair.sides[0].step.published.is_empty() {
                return Ok(last.map(start_from));
            }
        }
        let copies = current.copies + 1;
        previous = Some(current);
        current = Depleted { snapshot: next, copies };
    }
    Ok(None)
}

/// Runs a further copy of the pair's second side, up to and including its step. Returns None if the copy goes another way.
async fn run_copy(
    runner: &mut Runner,
    pair: &Pair<'_>,
    number: u32,
    from: &Snapshot,
) -> anyhow::Result<Option<Snapshot>> {
    let side = &pair.sides[1];
    let mut renaming = pair.renaming(number);
    let mut snapshot = from.clone();
    for planned in side.before.iter().chain([side.step]) {
        let task = renaming.task(&planned.task);
        let Some(ran) = run_as_planned(runner, &snapshot, &task, planned).await? else { return Ok(None) };
        renaming.learn(&planned.published, &ran.events.published);
        snapshot = ran.snapshot;
    }
    Ok(Some(snapshot))
}

/// Finds the greatest number of simulated copies after which the pair's first step still succeeds.
async fn bisect_counters(
    runner: &mut Runner,
    pair: &Pair<'_>,
    setup: &Setup,
    from: &Depleted,
    rows: &[CountingRow],
) -> anyhow::Result<Option<Depleted>> {
    if rows.is_empty() {
        return Ok(None);
    }
    let mut last_snapshot = from.snapshot.clone();
    let mut most_allowed = 0_u64;
    let mut fewest_refused: Option<u64> = None;
    while most_allowed < SIMULATED_COPIES_MAX {
        let copies = match fewest_refused {
            Some(refused) => refused.midpoint(most_allowed),
            None => most_allowed.max(1) * GROWTH,
        };
        if copies == most_allowed {
            return Ok(Some(Depleted { snapshot: last_snapshot, copies: from.copies + copies }));
        }
        if let Some(snapshot) = simulate_copies(runner, pair.service(), &from.snapshot, rows, copies).await?
            && run_as_planned(runner, &snapshot, &setup.tasks[0], pair.sides[0].step).await?.is_some()
        {
            last_snapshot = snapshot;
            most_allowed = copies;
        } else {
            fewest_refused = Some(copies);
        }
    }
    Ok(None)
}

/// Moves the counters as a number of copies would. Returns None if a constraint or a type forbids that.
async fn simulate_copies(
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
        let column = format!("\"{}\"", column.replace('"', "\"\""));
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
