//! Finds the state in which a step succeeds one last time, as when one item is left. Only there do two steps sell it twice.

use envelope::json::Json;
use sandbox::rows::{Reader, Rows, Unstable};
use sqlx::AssertSqlSafe;

use super::advance;
use super::pairs::Pair;
use crate::database::Snapshot;
use crate::executor::Outcome;
use crate::runner::{Ran, Runner, Task};

/// The most copies that run for real, which finds a limit on a number of rows.
const COPIES_MAX: u32 = 25;
/// The most copies whose effect on counters is calculated.
const CALCULATED_MAX: u64 = 1 << 24;

/// A number in a row that each copy changes by the same amount.
struct Counter {
    table: String,
    /// The row's other values, as JSON.
    row: String,
    column: String,
    /// Its values before and after one copy.
    values: [String; 2],
}

/// Whether a step has done what it does in its flow alone.
pub(super) fn goes_as(planned: &Outcome, ran: &Ran) -> bool {
    let [planned_types, types] =
        [&planned.published, &ran.events.published].map(|events| events.iter().map(|it| &it.metadata().event_type));
    let writes = |changed: &[String]| changed.iter().any(|table| !table.starts_with("mesh."));
    ran.error.is_none()
        && planned_types.eq(types)
        && (!planned.published.is_empty() || writes(&ran.changed) || !writes(&planned.changed))
}

/// The last snapshot after `from` in which `task`, the first step of the pair, still succeeds, and the copies that it took.
pub(super) async fn last_item(
    runner: &mut Runner,
    pair: &Pair<'_>,
    from: &Snapshot,
    task: &Task,
) -> anyhow::Result<Option<(Snapshot, u64)>> {
    let steps = [pair.sides[1].before, std::slice::from_ref(pair.sides[1].step)].concat();
    let mut states = vec![from.clone()];
    for number in 2..COPIES_MAX + 2 {
        let last = states.len() - 1;
        let Some(next) = advance(runner, &states[last], &steps, &mut pair.renaming(number)).await? else {
            return Ok((last > 1).then(|| (states.swap_remove(last - 1), last as u64 - 1)));
        };
        // The first copy may have made the rows that the second then counts in.
        if last == 1 {
            let counters = counters(runner, pair.service(), [&states[last], &next]).await?;
            let found = calculate(runner, (pair.sides[0].step, task), &states[last], &counters).await?;
            // A step that refuses says so in an event.
            if found.is_some() || pair.sides[0].step.published.is_empty() {
                return Ok(found.map(|(snapshot, copies)| (snapshot, copies + 1)));
            }
        }
        states.push(next);
    }
    Ok(None)
}

/// Bisects the number of further copies, whose effect on the counters is written into the rows.
async fn calculate(
    runner: &mut Runner,
    (planned, task): (&Outcome, &Task),
    from: &Snapshot,
    counters: &[Counter],
) -> anyhow::Result<Option<(Snapshot, u64)>> {
    let (mut succeeds, mut fails) = ((from.clone(), 0), None::<u64>);
    while !counters.is_empty() && succeeds.1 < CALCULATED_MAX {
        let copies = fails.map_or((succeeds.1 * 64).max(64), |fails| fails.midpoint(succeeds.1));
        if copies == succeeds.1 {
            return Ok(Some(succeeds));
        }
        match after(runner, &task.service, from, (counters, copies)).await? {
            Some(it) if runner.run(&it, task).await?.is_ok_and(|ran| goes_as(planned, &ran)) => succeeds = (it, copies),
            _ => fails = Some(copies),
        }
    }
    Ok(None)
}

/// The snapshot after a number of copies. None if a constraint or a type forbids it.
async fn after(
    runner: &mut Runner,
    service: &str,
    from: &Snapshot,
    (counters, copies): (&[Counter], u64),
) -> anyhow::Result<Option<Snapshot>> {
    let (database, mut is_allowed) = (runner.database(service)?, true);
    database.restore(from).await?;
    for same_row in counters.chunk_by(|one, next| (&one.table, &one.row) == (&next.table, &next.row)) {
        let change = |Counter { column, values: [old, new], .. }: &Counter| {
            format!("\"{0}\" = \"{0}\" + {copies} * (({new})::numeric - ({old}))", column.replace('"', "\"\""))
        };
        let (Counter { table, row, .. }, changes) = (&same_row[0], Vec::from_iter(same_row.iter().map(change)));
        let update = format!("update {table} t set {} where to_jsonb(t.*) @> $1::jsonb", changes.join(", "));
        match sqlx::query(AssertSqlSafe(update)).bind(row).execute(&mut database.connection).await {
            Err(sqlx::Error::Database(_)) => is_allowed = false,
            Err(error) => return Err(error.into()),
            Ok(_) => {}
        }
    }
    Ok(Some(database.save().await?).filter(|_| is_allowed))
}

async fn counters(runner: &mut Runner, service: &str, snapshots: [&Snapshot; 2]) -> anyhow::Result<Vec<Counter>> {
    let (database, mut rows) = (runner.database(service)?, [Rows::default(), Rows::default()]);
    let reader = Reader::new(&mut database.connection).await?;
    for (rows, snapshot) in rows.iter_mut().zip(snapshots) {
        database.restore(snapshot).await?;
        *rows = reader.read(&mut database.connection).await?;
    }
    let [old, new] = [[0, 1], [1, 0]].map(|[one, other]| rows[one].without(&rows[other], &Unstable::default()));
    let mut counters = Vec::new();
    for (table, old) in old.iter().filter(|(table, _)| !table.starts_with("mesh.")) {
        let kept =
            |new: &Json| Vec::from_iter(old.fields().iter().filter(|(name, it)| new.get(name) == Some(it)).cloned());
        let versions = new.iter().filter(|(it, _)| *it == table).map(|(_, new)| new);
        let Some(new) = versions.max_by_key(|new| kept(new).len()) else { continue };
        for (column, value) in old.fields() {
            if let (Json::Number(before), Some(Json::Number(after))) = (value, new.get(column))
                && before != after
            {
                let (row, values) = (Json::Object(kept(new)).to_string(), [before.clone(), after.clone()]);
                counters.push(Counter { table: table.to_owned(), row, column: column.clone(), values });
            }
        }
    }
    Ok(counters)
}
