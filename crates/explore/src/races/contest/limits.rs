//! Finds the scenes in which a whole flow succeeds one last time.
//!
//! All counters move together, as under real copies. Otherwise a service that only mirrors another's stock would seem to oversell.

use std::collections::BTreeSet;

use envelope::json::Json;
use sandbox::rows::Reader;
use sqlx::AssertSqlSafe;

use super::play::{Play, Player};
use super::stage::Stage;
use super::{RIVAL, Scene};
use crate::explorer::{Plan, Planned, run_as_planned};
use crate::flow::Explored;
use crate::races::counters::{self, Bisection, CountingRow};
use crate::races::scarcity::REAL_COPIES_MAX;
use crate::rows::{Table, quoted};
use crate::runner::Snapshots;

/// The most limits on counters of one course, such as a credit and then a stock.
const LIMITS_MAX: usize = 3;

/// A row that each copy changes, with its service.
type Counter = (String, CountingRow);

struct Search<'s, 'a> {
    stage: &'s mut Stage<'a>,
    flow: &'s Explored,
    course: &'s [Planned],
}

/// The flow's own start is not among them, even if one item is left there.
pub(super) async fn find(stage: &mut Stage<'_>, flow: &Explored, course: &[Planned]) -> anyhow::Result<Vec<Scene>> {
    if stage.must_stop() {
        return Ok(Vec::new());
    }
    let mut search = Search { stage, flow, course };
    let mut scenes = search.of_counters().await?;
    let late_writers = late_writers(course);
    if scenes.is_empty() {
        scenes = search.of_capacities(&late_writers).await?;
    }
    if !late_writers.is_empty() && scenes.iter().all(|scene| scene.further_copies > u64::from(REAL_COPIES_MAX)) {
        scenes.extend(search.of_rows().await?);
    }
    Ok(scenes)
}

/// The services that write their own tables after an earlier step, which may have counted the rows.
fn late_writers(course: &[Planned]) -> BTreeSet<&String> {
    let mut visited = BTreeSet::new();
    let later_steps = course.iter().filter(|step| !visited.insert(step.task.service.clone()));
    later_steps.filter(|step| Plan::writes_own_tables(&step.changed)).map(|step| &step.task.service).collect()
}

impl Search<'_, '_> {
    /// The limits on numbers that each copy changes by the same amount.
    async fn of_counters(&mut self) -> anyhow::Result<Vec<Scene>> {
        let mut scenes = Vec::new();
        let flow = self.flow;
        // Counters are read off a second flow, because the first may have inserted their rows.
        let Some(base) = self.run(&flow.start, Some(RIVAL + 1)).await? else { return Ok(scenes) };
        let Some(next) = self.run(&base, None).await? else { return Ok(scenes) };
        let mut moving = Vec::new();
        for (service, snapshot) in &base {
            let reader = Reader::new(&mut self.stage.runner.database(service)?.connection).await?;
            let rows = counters::find(self.stage.runner, &reader, service, [snapshot, &next[service]]).await?;
            moving.extend(rows.into_iter().map(|row| (service.clone(), row)));
        }
        while !moving.is_empty() && scenes.len() < LIMITS_MAX {
            let mut bisection = Bisection::new(base.clone());
            while let Some(copies) = bisection.next_try() {
                bisection.record(copies, self.with_room_after(&base, &moving, copies).await?);
            }
            let Some((copies, databases)) = bisection.into_limit() else { break };
            scenes.push(Scene { databases, further_copies: copies + 1, lowered: None });
            // The rows that have run out stay full from here on, which uncovers the next limit.
            let all = std::mem::take(&mut moving);
            let count = all.len();
            for counter in all {
                if self.with_room_after(&base, std::slice::from_ref(&counter), copies + 1).await?.is_some() {
                    moving.push(counter);
                }
            }
            if moving.len() == count {
                break;
            }
        }
        Ok(scenes)
    }

    /// The databases with some counters moved by a number of copies. None unless the flow still succeeds there.
    async fn with_room_after(
        &mut self,
        base: &Snapshots,
        moving: &[Counter],
        copies: u64,
    ) -> anyhow::Result<Option<Snapshots>> {
        let mut databases = base.clone();
        for (service, row) in moving {
            let rows = std::slice::from_ref(row);
            let moved =
                counters::simulate_copies(self.stage.runner, service, &databases[service], rows, copies).await?;
            let Some(moved) = moved else { return Ok(None) };
            databases.insert(service.clone(), moved);
        }
        Ok(self.run(&databases, None).await?.map(|_| databases))
    }

    /// The databases after the flow or a copy. None if it leaves its course.
    async fn run(&mut self, from: &Snapshots, copy: Option<u32>) -> anyhow::Result<Option<Snapshots>> {
        let play = Play::new(from, vec![Player::new(self.flow, self.course, copy)]).finish(self.stage, 0).await?;
        let databases = from.keys().map(|service| (service.clone(), play.snapshot(service).clone()));
        Ok(play.has_kept_course(0).then(|| databases.collect()))
    }

    /// The limits that stand in a table which the flow only reads, such as the size of a hall whose tickets are counted.
    async fn of_capacities(&mut self, services: &BTreeSet<&String>) -> anyhow::Result<Vec<Scene>> {
        let mut scenes = Vec::new();
        for table in Table::all(self.stage.runner, &self.stage.checks.waivers.rows) {
            let Table { service_name, layout, .. } = &table;
            let is_written = self
                .course
                .iter()
                .any(|step| step.task.service == *service_name && step.changed.contains(&layout.name));
            if is_written || !services.contains(service_name) {
                continue;
            }
            let database = self.stage.runner.database(service_name)?;
            let text = database.text_of(&self.flow.start[service_name], &layout.name)?;
            let rows = database.parse(&layout.name, &text).await?;
            for column in layout.columns.iter().filter(|column| !layout.numbered.contains(column)) {
                let highest = rows.iter().filter_map(|row| row.get(column).and_then(Json::as_i64)).max();
                scenes.extend(self.lower(&table, column, highest.unwrap_or_default()).await?);
            }
        }
        Ok(scenes)
    }

    /// Lowers a column as far as the flow still succeeds. None if a second flow then succeeds too.
    async fn lower(&mut self, table: &Table, column: &str, highest: i64) -> anyhow::Result<Option<Scene>> {
        let service = &table.service_name;
        let update = format!("update {0} set {1} = $1 where {1} > $1", table.layout.name, quoted(column));
        let mut too_low = 0;
        let mut enough = highest;
        let mut lowest = None;
        // Most columns are no limit, which the first try shows.
        let mut value = 1;
        while too_low < value && value < enough && !self.stage.must_stop() {
            let mut databases = self.flow.start.clone();
            let database = self.stage.runner.database(service)?;
            database.restore(&databases[service]).await?;
            let updated =
                sqlx::query(AssertSqlSafe(update.as_str())).bind(value).execute(&mut database.connection).await;
            databases.insert(service.clone(), database.save().await?);
            if updated.is_ok()
                && let Some(after) = self.run(&databases, None).await?
            {
                enough = value;
                lowest = Some((databases, after));
            } else {
                too_low = value;
            }
            value = i64::midpoint(too_low, enough);
        }
        let Some((databases, after)) = lowest else { return Ok(None) };
        let is_limit = self.run(&after, Some(RIVAL)).await?.is_none();
        let lowered = Some(format!("{}.{column} = {enough}", table.name));
        Ok(is_limit.then_some(Scene { databases, further_copies: 0, lowered }))
    }

    /// The limit on a number of rows. It takes real copies, so only the services that write their own tables take part.
    async fn of_rows(&mut self) -> anyhow::Result<Option<Scene>> {
        let course = self.course;
        let writes = course.iter().filter(|step| Plan::writes_own_tables(&step.changed));
        let writers = BTreeSet::from_iter(writes.map(|step| &step.task.service));
        let mut databases = self.flow.start.clone();
        let mut last_with_room = None;
        for copies in 0..=REAL_COPIES_MAX {
            let scene = Scene { databases: databases.clone(), further_copies: copies.into(), lowered: None };
            let mut renaming = Player::new(self.flow, self.course, Some(RIVAL + 1 + copies)).renaming;
            for step in course.iter().filter(|step| writers.contains(&step.task.service)) {
                let task = renaming.task(&step.task);
                let Some(ran) = run_as_planned(self.stage.runner, &databases[&task.service], &task, step).await? else {
                    return Ok(last_with_room);
                };
                renaming.learn(&step.published, &ran.events.published);
                databases.insert(task.service, ran.snapshot);
            }
            last_with_room = (copies > 0).then_some(scene);
        }
        Ok(None)
    }
}
