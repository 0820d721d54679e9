//! The checks at the end of every interleaving: the flow's declaration, and the project's queries in `checks/<service>/`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use capture::{Flow, StoredEvent};
use cli_base::json::entries;
use cli_base::outcome::Failure;
use envelope::text;
use flows::TimelineEvent;
use flows::graph::{Graph, Reactions};
use project::Project;
use sandbox::judge::{self, Judge, Judged, Trial};
use sqlx::postgres::PgRow;
use sqlx::{AssertSqlSafe, Column, Connection, PgConnection, Row};

use crate::calls::{self, Calls};
use crate::checklist::Check;
use crate::database::{Database, Snapshot};
use crate::effects::{self, Effects, Passes};
use crate::rows;
use crate::run::Named;
use crate::runner::Runner;
use crate::settings::{Settings, Waivers};

const FOLDER: &str = "checks";

/// The events of all services, through which a query compares its own tables with what others did.
const CREATE_EVENTS: &str = "create temporary table flow_event (name text, key text, data jsonb)";
const INSERT_EVENTS: &str = "insert into flow_event select * from unnest($1, $2, $3::jsonb[])";

pub(crate) struct Checks {
    pub(crate) judge: Judge,
    pub(crate) calls: Calls,
    /// The outside calls that are really made for the demo requests.
    pub(crate) real_calls: BTreeSet<String>,
    pub(crate) roles: Graph,
    /// The names of the project's services.
    pub(crate) services: Vec<String>,
    /// For an event, those that it must come before.
    pub(crate) before: Reactions,
    /// For a deadline, the events that end its wait.
    pub(crate) deadlines: Reactions,
    /// For the event of a request, the events that it answers.
    pub(crate) answers: Reactions,
    pub(crate) is_thorough: bool,
    /// The columns that the project has declared to count.
    pub(crate) compared: BTreeSet<String>,
    pub(crate) waivers: Waivers,
    pub(crate) effects: Effects,
    queries: Vec<Query>,
    /// The files in the folder that do not end in `.sql`.
    pub(crate) not_run: Vec<String>,
}

/// Whether an interleaving has undone all that it did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Undone {
    No,
    AfterFailure,
    /// The flow has succeeded, and has then given everything back, as when an environment is deleted.
    AfterSuccess,
}

/// A failure, with the check that has found it.
pub(crate) struct Problem {
    pub(crate) check: Check,
    pub(crate) text: String,
}

pub(crate) fn problems_of(check: Check, texts: impl IntoIterator<Item = String>) -> impl Iterator<Item = Problem> {
    texts.into_iter().map(move |text| Problem { check, text })
}

/// A query that returns a row for each violation.
struct Query {
    service: String,
    /// Its path within the project.
    file: String,
    sql: String,
}

impl Checks {
    pub(crate) fn read(project: &Project) -> anyhow::Result<Self> {
        let mut queries = Vec::new();
        let mut not_run = Vec::new();
        for member in project.members() {
            queries.extend(Query::read_all(project, &member.root.join(FOLDER), &mut not_run)?);
        }
        let judge = Judge::of(project)?;
        let mut settings = Settings::read(project, &judge)?;
        calls::accept_plain_results(&mut settings.calls, project);
        let services = project.service_names().map(str::to_owned).collect();
        Ok(Self { services, queries, not_run, ..Self::new(judge, settings, key_fields(project)?) })
    }

    /// The checks without queries.
    fn new(judge: Judge, settings: Settings, key_fields: BTreeMap<String, String>) -> Self {
        Self {
            calls: Calls::new(settings.calls),
            real_calls: settings.real_calls,
            roles: judge.kinds.graph().clone(),
            services: Vec::new(),
            before: settings.before,
            deadlines: settings.deadlines,
            answers: settings.answers,
            is_thorough: settings.thorough.unwrap_or(true),
            compared: settings.compare,
            waivers: settings.waive,
            effects: Effects {
                roles: judge.kinds.graph().clone(),
                key_fields,
                same_key: settings.same_key,
                repeatable: settings.repeatable,
            },
            queries: Vec::new(),
            not_run: Vec::new(),
            judge,
        }
    }

    /// Whether a finding of this check fails the run. A stall that is only suspected counts as a skipped check, and is waived as one.
    pub(crate) fn fails_on(&self, check: Check) -> bool {
        self.is_thorough && !(check == Check::Stalls && self.waivers.checks.contains_key(&check))
    }

    /// Whether this flow is of none of the project's kinds, because another team is in charge of it.
    pub(crate) fn is_led_by_others(&self, flow: &Flow) -> bool {
        self.judge.teams.is_led_by_others(flow) && self.judge.flows(flow).is_empty()
    }

    /// The fields that are the key of some event.
    pub(crate) fn key_fields(&self) -> BTreeSet<String> {
        self.effects.key_fields.values().cloned().collect()
    }

    pub(crate) fn has_queries(&self) -> bool {
        !self.queries.is_empty()
    }

    /// The files of the queries.
    pub(crate) fn files(&self) -> Vec<String> {
        self.queries.iter().map(|query| query.file.clone()).collect()
    }

    /// Prepares the databases, and runs each query once, so that a mistake in it shows before the search.
    pub(crate) async fn prepare(&self, runner: &mut Runner) -> anyhow::Result<()> {
        self.calls.refuse_unknown(&runner.services)?;
        let layouts = || runner.databases.iter().map(|(service, database)| (service, &database.layouts));
        rows::refuse_unknown("waive.rows", self.waivers.rows.keys(), layouts())?;
        rows::refuse_unknown("compare", self.compared.iter(), layouts())?;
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

    /// The terminal events, effects and undos that were published too often, as by a join that fires twice.
    pub(crate) fn miscounted(&self, captured: &Flow, flow: &Flow, trial: &Trial<'_>) -> Vec<Problem> {
        let repeated = trial.flows.iter().flat_map(|it| it.named(it.ending.repeated_ends.clone()));
        let in_excess = self.effects.in_excess(captured, flow, &self.passes(trial));
        problems_of(Check::Ends, repeated).chain(problems_of(Check::Undos, in_excess)).collect()
    }

    /// An effect may occur again in another flow, and after each event that reopens its own.
    fn passes(&self, trial: &Trial<'_>) -> Passes {
        let mut passes = Passes::new();
        let mut number = 0;
        for flow in &trial.flows {
            number += 1;
            for event in &flow.timeline.events {
                let name = event.qualified_name();
                number += usize::from(self.judge.kinds.is_after_end(name) && !self.roles.effects.contains_key(name));
                passes.insert(event.occurrence_id, number);
            }
        }
        passes
    }

    /// Checks that each flow has one end and no open step, or else rests, and that a cancelled one has undone its effects.
    pub(crate) fn declared(&self, flow: &Flow, trial: &Trial<'_>) -> Vec<Problem> {
        let mut problems = Vec::from_iter(problems_of(Check::Handlers, judge::failures(flow)));
        for judged in &trial.flows {
            let mut undos = self.not_undone(flow, judged, trial);
            if !undos.is_empty() {
                // An undo that went to the wrong effect is the cause, and the missing one only its result.
                undos.splice(..0, effects::asked_twice(flow, &self.roles));
            }
            problems.extend(problems_of(Check::Ends, judged.named(trial.unfinished(judged))));
            problems.extend(problems_of(Check::Undos, judged.named(undos)));
        }
        problems
    }

    fn not_undone(&self, flow: &Flow, judged: &Judged<'_>, trial: &Trial<'_>) -> Vec<String> {
        let timeline = &judged.timeline;
        if !timeline.ended_with.iter().any(|end| self.roles.setbacks.contains(end)) {
            return Vec::new();
        }
        let names = BTreeSet::from_iter(timeline.events.iter().map(TimelineEvent::qualified_name));
        // Only the timeline knows which effects are of a round that succeeded, and so may stay.
        if names.iter().any(|name| self.judge.kinds.is_after_end(name)) {
            return trial
                .owed_undos(judged)
                .into_iter()
                .map(|(effect, undo)| judge::not_undone(effect, undo))
                .collect();
        }
        let is_own = |event: &&StoredEvent| timeline.events.iter().any(|own| own.occurrence_id == event.occurrence());
        let own = Flow { events: flow.events.iter().filter(is_own).cloned().collect(), ..Flow::default() };
        let problem = |effect: &str| {
            let undo = self.roles.effects.get(effect)?.as_ref()?;
            let mut keys = self.effects.keys_not_undone(&own, effect, undo);
            let is_undone = keys.is_empty() && timeline.is_undone(effect, undo);
            keys.retain(|key| *key != timeline.events[0].key);
            let keys = if keys.is_empty() { String::new() } else { format!(" for {}", keys.join(" and ")) };
            (!is_undone && trial.must_undo(judged, effect, undo)).then(|| judge::not_undone(effect, undo) + &keys)
        };
        names.into_iter().filter_map(problem).collect()
    }

    /// Whether every flow of an interleaving has ended, and every effect has its undo.
    pub(crate) fn undone(&self, flow: &Flow, trial: &Trial<'_>) -> Undone {
        let names = BTreeSet::from_iter(flow.events.iter().map(|event| Named::of(event).name));
        let effects = Vec::from_iter(self.roles.effects.iter().filter(|(effect, _)| names.contains(*effect)));
        let is_undone = |(effect, undo): &(&String, &Option<String>)| {
            undo.as_ref()
                .is_some_and(|undo| names.contains(undo) && self.effects.keys_not_undone(flow, effect, undo).is_empty())
        };
        // An undo without its effect, as in a return, gives back what an earlier flow took.
        let is_of_earlier_flow = |undo: &String| {
            let undoes = |(_, undone_by): &(&String, &Option<String>)| undone_by.as_ref() == Some(undo);
            self.roles.effects.iter().any(|effect| undoes(&effect)) && !effects.iter().any(undoes)
        };
        let could_have_effect = self
            .roles
            .following(names.iter().map(String::as_str))
            .iter()
            .any(|it| self.roles.effects.contains_key(*it));
        let is_over = |flow: &Judged<'_>| !flow.timeline.ended_with.is_empty() && flow.ending.rests_at.is_empty();
        if !effects.iter().all(is_undone) || names.iter().any(is_of_earlier_flow) || !trial.flows.iter().all(is_over) {
            return Undone::No;
        }
        let mut ends = trial.flows.iter().flat_map(|flow| &flow.timeline.ended_with);
        if !trial.flows.is_empty() && could_have_effect && ends.all(|end| self.roles.setbacks.contains(end)) {
            Undone::AfterFailure
        } else if effects.is_empty() {
            Undone::No
        } else {
            Undone::AfterSuccess
        }
    }

    /// The keys of the events that begin the flows of an interleaving.
    pub(crate) fn flow_keys(&self, flow: &Flow) -> Vec<String> {
        let events = flow.events.iter().map(Named::of).enumerate();
        let entries = events.filter(|(index, event)| *index == 0 || self.roles.entries.contains(&event.name));
        BTreeSet::from_iter(entries.map(|(_, event)| event.key)).into_iter().collect()
    }

    /// Runs a service's queries on a snapshot of its database.
    pub(crate) async fn queries(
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
    /// Reads the queries in a folder, and adds its other files to `not_run`.
    fn read_all(project: &Project, folder: &Path, not_run: &mut Vec<String>) -> anyhow::Result<Vec<Self>> {
        let mut queries = Vec::new();
        for path in if folder.is_dir() { files_below(folder)? } else { Vec::new() } {
            let file = path.strip_prefix(&project.root).unwrap_or(&path).display().to_string();
            if !path.extension().is_some_and(|it| it.eq_ignore_ascii_case("sql")) {
                not_run.push(file);
                continue;
            }
            let service = path.strip_prefix(folder)?.iter().next().unwrap_or_default().to_string_lossy().into_owned();
            if !project.service(&service).is_ok_and(|service| service.database) {
                return Err(Failure::usage(format!(
                    "{file}: a check belongs in {FOLDER}/SERVICE/, of a service with a database"
                )));
            }
            let bytes = std::fs::read(path).map_err(|error| Failure::usage(format!("cannot read {file}: {error}")))?;
            let sql = text::decode(&bytes)
                .map_err(|error| Failure::usage(format!("{file}: line {}: {error}", error.line)))?;
            // PostgreSQL would take all of such a file for its first comment.
            let sql = if sql.contains('\n') { sql } else { sql.replace('\r', "\n") };
            if !has_statement(&sql) {
                return Err(Failure::usage(format!(
                    "{file} has no query, and so could never fail: write one that returns a row for each violation, or delete it"
                )));
            }
            queries.push(Self { service, file, sql });
        }
        Ok(queries)
    }

    /// Describes the first row that the query returns.
    async fn run(&self, connection: &mut PgConnection, flow: &Flow) -> anyhow::Result<Option<String>> {
        let column = |value: fn(&StoredEvent) -> String| Vec::from_iter(occurrences(flow).map(value));
        let insert = sqlx::query(INSERT_EVENTS)
            .bind(column(|event| event.metadata().event_type.qualified_name()))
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

/// The field that is the key of each event with a schema.
fn key_fields(project: &Project) -> anyhow::Result<BTreeMap<String, String>> {
    Ok(project
        .schemas()?
        .iter()
        .filter_map(|it| Some((it.event.clone(), it.schema["x-event"]["key"].as_str()?.to_owned())))
        .collect())
}

/// The files in a folder and its subfolders, without hidden ones such as `.gitkeep` and those of editors.
fn files_below(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in entries(folder)? {
        if entry.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b".")) {
            continue;
        }
        files.extend(if entry.is_dir() { files_below(&entry)? } else { vec![entry] });
    }
    Ok(files)
}

/// Whether the text is more than comments, white space and semicolons.
fn has_statement(sql: &str) -> bool {
    let mut rest = sql;
    let mut depth = 0_usize;
    while let Some(first) = rest.chars().next() {
        rest = if let Some(inside) = rest.strip_prefix("/*") {
            depth += 1;
            inside
        } else if let Some(after) = rest.strip_prefix("*/").filter(|_| depth > 0) {
            depth -= 1;
            after
        } else if depth == 0 && rest.starts_with("--") {
            rest.split_once('\n').map_or("", |(_, next_line)| next_line)
        } else if depth > 0 || first.is_whitespace() || first == ';' {
            &rest[first.len_utf8()..]
        } else {
            return true;
        };
    }
    false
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

#[cfg(test)]
mod tests;
