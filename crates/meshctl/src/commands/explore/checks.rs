//! The checks at the end of every order: the flow's declaration, and the project's queries in `checks/<service>/*.sql`.

use std::collections::BTreeMap;

use contracts::OutcomeKind;
use flows::display_name;
use replay::{Flow, Services, StoredEvent};
use sqlx::postgres::PgRow;
use sqlx::{AssertSqlSafe, Column, Connection, PgConnection, Row};

use super::database::{Database, Snapshot};
use super::runner::Runner;
use crate::base::json::entries;
use crate::base::outcome::Failure;
use crate::base::text;
use crate::commands::replay::judge;
use crate::project::Project;
use crate::project::catalogue::Catalogue;

const FOLDER: &str = "checks";

/// The events of all services, through which a query compares its own tables with what others did.
const CREATE_EVENTS: &str = "create temporary table flow_event (name text, key text, data jsonb)";
const INSERT_EVENTS: &str = "insert into flow_event select * from unnest($1, $2, $3::jsonb[])";

pub(super) struct Checks {
    pub(super) catalogue: Catalogue,
    queries: Vec<Query>,
}

/// A query that returns a row for each violation.
struct Query {
    service: String,
    /// Its path within the project.
    file: String,
    sql: String,
}

impl Checks {
    pub(super) fn read(project: &Project) -> anyhow::Result<Self> {
        let (folder, mut queries) = (project.root.join(FOLDER), Vec::new());
        for entry in if folder.is_dir() { entries(&folder)? } else { Vec::new() } {
            let service = entry.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let paths = if entry.is_dir() { entries(&entry)? } else { vec![entry] };
            for path in paths.iter().filter(|path| path.extension().is_some_and(|it| it.eq_ignore_ascii_case("sql"))) {
                let file = path.strip_prefix(&project.root)?.display().to_string();
                if !project.service(&service).is_ok_and(|service| service.database) {
                    return Err(Failure::usage(format!(
                        "{file}: a check belongs in {FOLDER}/SERVICE/, of a service with a database"
                    )));
                }
                let bytes =
                    std::fs::read(path).map_err(|error| Failure::usage(format!("cannot read {file}: {error}")))?;
                let sql = text::decode(&bytes)
                    .map_err(|line| Failure::usage(format!("{file}: line {line}: {}", text::NOT_UTF_8)))?;
                queries.push(Query { service: service.clone(), file, sql });
            }
        }
        Ok(Self { catalogue: project.catalogue()?, queries })
    }

    /// Prepares the databases, and runs each query once, so that a mistake in it shows before the search.
    pub(super) async fn prepare(&self, runner: &mut Runner) -> anyhow::Result<()> {
        for database in runner.databases.values_mut() {
            sqlx::raw_sql(CREATE_EVENTS).execute(&mut database.connection).await?;
        }
        for query @ Query { service, file, .. } in &self.queries {
            let left_out = || Failure::usage(format!("{file}: {service} has neither the runtime nor a sidecar"));
            query
                .run(&mut runner.databases.get_mut(service).ok_or_else(left_out)?.connection, &Flow::default())
                .await?;
        }
        Ok(())
    }

    /// A terminal event that was published more than once, as by a join that fires twice.
    pub(super) fn repeated_end(&self, flow: &Flow) -> Option<String> {
        let counts = counts(flow);
        let end = judge::ends(flow, &self.catalogue).into_iter().find(|end| counts[end] > 1)?;
        Some(format!("it ended {} times with {}", counts[&end], display_name(&end)))
    }

    /// Checks that the flow has one end and no open step, and that a cancelled one has undone its effects.
    pub(super) fn declared(&self, captured: &Flow, flow: &Flow, running: &Services) -> Vec<String> {
        let mut problems = judge::problems(captured, flow, &self.catalogue, running);
        let (ends, counts) = (judge::ends(flow, &self.catalogue), counts(flow));
        let mut outcomes = ends.iter().filter_map(|end| self.catalogue.event(end)).flat_map(|end| &end.outcome);
        if outcomes.any(|outcome| matches!(outcome, OutcomeKind::Undo | OutcomeKind::Failure)) {
            for (effect, count) in &counts {
                let Some(undo) = self.catalogue.event(effect).and_then(|it| it.undone_by.as_ref()) else { continue };
                let can_undo = undo.split_once('.').is_some_and(|(service, _)| running.contains_key(service));
                if can_undo && counts.get(undo).is_none_or(|undone| undone < count) {
                    problems.push(format!("{} is not undone by {}", display_name(effect), display_name(undo)));
                }
            }
        }
        problems
    }

    /// Runs a service's queries on a snapshot of its database.
    pub(super) async fn queries(
        &self,
        service: &str,
        database: &mut Database,
        snapshot: &Snapshot,
        flow: &Flow,
    ) -> anyhow::Result<Vec<String>> {
        let mut problems = Vec::new();
        for query in self.queries.iter().filter(|query| query.service == service) {
            database.restore(snapshot).await?;
            problems.extend(query.run(&mut database.connection, flow).await?);
        }
        Ok(problems)
    }
}

impl Query {
    /// Describes the first row that the query returns.
    async fn run(&self, connection: &mut PgConnection, flow: &Flow) -> anyhow::Result<Option<String>> {
        let column = |value: fn(&StoredEvent) -> String| Vec::from_iter(occurrences(flow).map(value));
        let insert = sqlx::query(INSERT_EVENTS)
            .bind(column(|event| event.metadata().event_type.fact()))
            .bind(column(|event| event.metadata().key.clone()))
            .bind(column(|event| String::from_utf8_lossy(&event.raw().body).into_owned()));
        // A read-only transaction may write to a temporary table.
        let mut transaction = connection.begin_with("begin read only").await?;
        insert.execute(&mut *transaction).await?;
        let rows = sqlx::raw_sql(AssertSqlSafe(self.sql.as_str())).fetch_all(&mut *transaction).await;
        transaction.rollback().await?;
        match rows {
            Err(sqlx::Error::Database(error)) => Err(Failure::usage(format!("{}: {}", self.file, error.message()))),
            rows => Ok(rows?.first().map(|row| format!("{} returns {}", self.file, describe(row)))),
        }
    }
}

/// A row of a query without parameters has every value as text.
fn describe(row: &PgRow) -> String {
    let values = row
        .columns()
        .iter()
        .map(|it| format!("{} = {}", it.name(), row.try_get_unchecked(it.ordinal()).unwrap_or("null")));
    if row.is_empty() { "a row".to_owned() } else { values.collect::<Vec<_>>().join(", ") }
}

/// A flow's events, each in the newest of its dual-published versions.
fn occurrences(flow: &Flow) -> impl Iterator<Item = &StoredEvent> {
    flow.events.chunk_by(|one, next| one.occurrence() == next.occurrence()).filter_map(<[_]>::last)
}

/// How often each event occurs, by `<domain>.<event>`.
fn counts(flow: &Flow) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    occurrences(flow).for_each(|event| *counts.entry(event.metadata().event_type.fact()).or_default() += 1);
    counts
}
