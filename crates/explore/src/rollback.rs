//! Finds the writes that a step makes outside its transaction, as on a pool of the application's own. Each failed attempt keeps them.
//!
//! The step runs a second time, and the database refuses its commit. That works for a program in any language, and for a request
//! as for a delivery. Whatever has changed afterwards was committed by another transaction.

use std::collections::BTreeMap;

use sandbox::rows::{Rows, Unstable};

use crate::database::{Database, Refused, Snapshot};
use crate::rows::Table;
use crate::runner::{Runner, Task};
use crate::settings::FILE;

/// How a write that outlives a rollback is introduced.
pub(crate) const ROLLBACK: &str = "a rollback leaves";

/// The result of rolling a step back.
pub(crate) enum Rollback {
    /// The step wrote to no table that counts, or had no transaction that the mesh knows.
    NotNeeded,
    Clean,
    /// The changes that are left, in words.
    Left(String),
}

/// Rolls back a step that has `changed` these tables. The tables and columns in `waivers` may keep a change.
pub(crate) async fn check(
    runner: &mut Runner,
    waivers: &BTreeMap<String, String>,
    from: &Snapshot,
    task: &Task,
    changed: &[String],
) -> anyhow::Result<Rollback> {
    let mut tables = Table::all(runner, waivers);
    tables.retain(|table| table.service_name == task.service && changed.contains(&table.layout.name));
    if tables.is_empty() {
        return Ok(Rollback::NotNeeded);
    }
    let mut before = from.clone();
    let (mut refused, mut after) = runner.roll_back(&before, task).await?;
    if refused == Refused::AfterStandIn {
        before = after;
        (refused, after) = runner.roll_back(&before, task).await?;
    }
    if refused != Refused::Commit {
        return Ok(Rollback::NotNeeded);
    }
    let database = runner.database(&task.service)?;
    for table in tables {
        if differs(database, &table, &before, &after).await? {
            let name = table.name;
            return Ok(Rollback::Left(format!(
                "{ROLLBACK} {name} changed, so each failed attempt would keep that write; make it in the step's own \
                 transaction, or list {name:?} under `waive.rows` in {FILE}"
            )));
        }
    }
    Ok(Rollback::Clean)
}

async fn differs(database: &mut Database, table: &Table, before: &Snapshot, after: &Snapshot) -> anyhow::Result<bool> {
    let name = &table.layout.name;
    let texts = [database.text_of(before, name)?, database.text_of(after, name)?];
    if texts[0] == texts[1] {
        return Ok(false);
    }
    let mut contents = [Rows::default(), Rows::default()];
    for (text, rows) in texts.iter().zip(&mut contents) {
        for row in database.parse(name, text).await? {
            rows.add(name, row);
        }
    }
    Ok(!contents[0].equals(&contents[1], &Unstable::of_columns(name, &table.waived_columns)))
}
