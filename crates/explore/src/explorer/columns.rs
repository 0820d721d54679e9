//! Decides whether a column in which rows differ counts. That follows from what the steps do with it, and never from its name.

use std::collections::{BTreeMap, HashMap, HashSet};

use sandbox::rows::is_within;
use sqlx::AssertSqlSafe;

use super::{Explorer, Halt, run_as_planned};
use crate::executor::StepResult;
use crate::finding::Finding;
use crate::rows::{self, Difference, Rising, Table};
use crate::run::Named;

/// How far a number is raised to see whether it has a limit. The second fits a `smallint`.
const RAISES: [i32; 2] = [1_000_000_000, 30_000];

/// The knowledge about columns that one search has gathered.
#[derive(Default)]
pub(super) struct Columns {
    /// By table, the numbers that only rise.
    rising: HashMap<String, BTreeMap<String, Rising>>,
    /// The steps that have run a second time, each by its table and the contents before and after it.
    repeated: HashSet<(String, usize, usize)>,
    /// Whether a number has a limit, by `<service>/<table>.<column>`.
    limited: HashMap<String, bool>,
    /// The warnings about columns of which the runs do not tell whether they may differ, likewise.
    pub(super) undecided: BTreeMap<String, Finding>,
}

impl Explorer<'_> {
    pub(crate) fn take_undecided_columns(&mut self) -> Vec<Finding> {
        std::mem::take(&mut self.columns.undecided).into_values().collect()
    }

    /// Looks at every change that any step of the search has made to the table.
    pub(super) async fn find_versions(&mut self, table: &Table) -> anyhow::Result<()> {
        if self.columns.rising.contains_key(&table.name) {
            return Ok(());
        }
        let mut changes = Vec::new();
        for (before, after) in self.executor.changes(&table.service_name, &table.layout.name) {
            changes.push((self.rows_of(table, &before).await?, self.rows_of(table, &after).await?));
        }
        let comparison = self.tables.comparison(table);
        let updates = Vec::from_iter(changes.iter().flat_map(|(before, after)| comparison.updates(before, after)));
        let mut rising = rows::classify(&updates);
        rising.retain(|column, _| !self.is_declared(table, column));
        let versions = rising.iter().filter(|(_, kind)| **kind == Rising::Version).map(|(column, _)| column.clone());
        self.tables.ignored.entry(table.name.clone()).or_default().extend(versions);
        self.columns.rising.insert(table.name.clone(), rising);
        Ok(())
    }

    /// Runs each step of an interleaving that writes the table a second time, on the same rows. What then differs is random.
    pub(super) async fn find_random_columns(&mut self, table: &Table, halt: &Halt) -> anyhow::Result<()> {
        for (from, step, outcome) in self.writes(halt, table) {
            if !self.columns.repeated.insert((table.name.clone(), from, outcome.to)) {
                continue;
            }
            let Some(again) = self.executor.repeat(from, step, &outcome.task).await? else { continue };
            let first = self.rows_of(table, &self.executor.contents[outcome.to].snapshot.clone()).await?;
            let second = self.rows_of(table, &again).await?;
            self.tables.learn_random(table, &first, &second);
        }
        Ok(())
    }

    /// Why a difference between these interleavings may be harmless. None if it counts.
    pub(super) async fn why_harmless(
        &mut self,
        table: &Table,
        difference: &Difference,
        halts: &[&Halt],
    ) -> anyhow::Result<Option<&'static str>> {
        let Some(column) = difference.column.as_ref().filter(|column| !self.is_declared(table, column)) else {
            return Ok(None);
        };
        let place = format!("{}.{column}", table.name);
        let only_rises = self.columns.rising.get(&table.name).is_some_and(|rising| rising.contains_key(column));
        for halt in halts.iter().filter(|_| only_rises) {
            if !self.columns.limited.contains_key(&place)
                && let Some(has_limit) = self.has_limit(table, column, halt).await?
            {
                self.columns.limited.insert(place.clone(), has_limit);
            }
        }
        if only_rises && self.columns.limited.get(&place) != Some(&true) {
            return Ok(Some("it only ever rises, as a tally does"));
        }
        Ok(self.values.may_follow_clock(&difference.values).then_some("it may be counted from the clock"))
    }

    fn is_declared(&self, table: &Table, column: &str) -> bool {
        let place = format!("{}.{column}", table.name);
        self.checks.compared.iter().any(|declared| is_within(&place, declared))
    }

    /// Whether a high value of a column keeps an interleaving from its effect. The column then says how much is held.
    ///
    /// Returns None if no step of the interleaving both writes the table and has an effect.
    async fn has_limit(&mut self, table: &Table, column: &str, halt: &Halt) -> anyhow::Result<Option<bool>> {
        let mut steps = self.course(halt);
        steps.retain(|step| step.task.service == table.service_name);
        let takes = |step: &StepResult| {
            let is_effect = |event| self.checks.roles.effects.contains_key(&Named::of(event).name);
            step.changed.contains(&table.layout.name) && step.published.iter().any(is_effect)
        };
        let Some(last) = steps.iter().position(|step| takes(step)) else { return Ok(None) };
        let database = self.executor.runner.database(&table.service_name)?;
        database.restore(&self.executor.contents[table.service].snapshot).await?;
        let column = rows::quoted(column);
        for raise in RAISES {
            let update = format!("update {} set {column} = {column} + {raise}", table.layout.name);
            match sqlx::query(AssertSqlSafe(update)).execute(&mut database.connection).await {
                Ok(_) => break,
                Err(sqlx::Error::Database(error)) if error.is_check_violation() => return Ok(Some(true)),
                Err(sqlx::Error::Database(_)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        let mut snapshot = database.save().await?;
        for step in &steps[..=last] {
            match run_as_planned(self.executor.runner, &snapshot, &step.task, step).await? {
                Some(ran) => snapshot = ran.snapshot,
                None => return Ok(Some(true)),
            }
        }
        Ok(Some(false))
    }
}
