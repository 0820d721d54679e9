//! Compares the rows at the ends of a search: with each other, and with those at its start.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::rc::Rc;

use envelope::json::Json;
use sandbox::rows::Row;

use super::{End, Explorer, Halt};
use crate::calls::rewrite;
use crate::checklist::Check;
use crate::checks::Undone;
use crate::database::Snapshot;
use crate::executor::StepResult;
use crate::finding::{Finding, TableDifferences, Timeline};
use crate::rows::{self, Comparison, Difference, Table};
use crate::run::Named;
use crate::settings::FILE;
use crate::steps::{Action, Step};

/// A step of one service, with the content that it ran on.
type Taken = (usize, Step, Rc<StepResult>);

impl Explorer<'_> {
    /// Finds the tables in which two interleavings with the same requests, call results and events leave different rows.
    pub(crate) async fn compare_ends(&mut self, ends: &[End]) -> anyhow::Result<Vec<Finding>> {
        let mut groups = BTreeMap::<Vec<String>, Vec<&Halt>>::new();
        let mut texts = HashMap::new();
        for end in ends {
            groups.entry(self.signature(&end.halt, &mut texts)).or_default().push(&end.halt);
        }
        self.reached.distinct_outcomes = groups.len() as u64;
        let mut pairs =
            Vec::from_iter(groups.values().flat_map(|group| group[1..].iter().map(|other| [group[0], *other])));
        pairs.sort_by_key(|[one, other]| one.path.len() + other.path.len());
        let mut findings = Vec::new();
        for table in self.compared_tables() {
            let mut compared = HashSet::new();
            for pair in &pairs {
                let [one, other] = pair.map(|halt| self.content_at(halt, table.service));
                if one == other || !compared.insert((one, other)) {
                    continue;
                }
                let between = |table: &Comparison<'_>, rows: &[&[Row]]| table.between(rows[0], rows[1], rows[2]);
                let differences =
                    self.differences(Check::SameRows, &table, &[table.service, one, other], pair, between).await?;
                if !differences.is_empty() {
                    let problem = format!(
                        "two interleavings publish the same events, and leave different rows in {}",
                        table.name
                    );
                    findings.push(self.finding(Check::SameRows, problem, &table, differences, pair));
                    break;
                }
            }
        }
        Ok(findings)
    }

    /// Finds the tables in which a flow that is wholly undone has changed rows that it shares with other flows.
    pub(crate) async fn compare_with_start(&mut self, ends: &[End]) -> anyhow::Result<Vec<Finding>> {
        let mut findings = Vec::new();
        for table in self.compared_tables() {
            let mut compared = HashSet::new();
            for End { halt, undone, flow_keys } in ends.iter().filter(|end| end.undone != Undone::No) {
                let writes = self.writes(halt, &table);
                // A flow that has succeeded may keep what it has used, except in the tables that its undos write.
                let is_undo = |event| self.checks.roles.undos.contains(&Named::of(event).name);
                let is_given_back = writes.iter().any(|(.., outcome)| outcome.published.iter().any(is_undo));
                if *undone == Undone::AfterSuccess && !is_given_back
                    || !compared.insert(self.content_at(halt, table.service))
                {
                    continue;
                }
                let history = Vec::from_iter([table.service].into_iter().chain(writes.iter().map(|(.., it)| it.to)));
                let keys = Vec::from_iter(flow_keys.iter().map(String::as_str));
                let changed = |table: &Comparison<'_>, history: &[&[Row]]| {
                    let mut differences = table.of_shared_rows(history[0], history[history.len() - 1], &keys);
                    // A row that has started another flow, such as an entry of a waiting list, is used up.
                    differences.retain(|difference| difference.column.is_some() || keys.len() == 1);
                    differences.extend(table.of_inserted_rows(history, &keys));
                    differences
                };
                let differences = self.differences(Check::RestoredRows, &table, &history, &[halt], changed).await?;
                if !differences.is_empty() {
                    let problem = format!("the flow is wholly undone, and {} is not as it was", table.name);
                    findings.push(self.finding(Check::RestoredRows, problem, &table, differences, &[halt]));
                    break;
                }
            }
        }
        Ok(findings)
    }

    /// The first table that the steps from one halt to a `later` one have changed in substance.
    pub(crate) async fn changed_table(&mut self, halt: &Halt, later: &Halt) -> anyhow::Result<Option<String>> {
        for table in self.compared_tables() {
            let contents = [halt, later].map(|halt| self.content_at(halt, table.service));
            let between = |table: &Comparison<'_>, rows: &[&[Row]]| table.between(rows[0], rows[0], rows[1]);
            if !self.differences(Check::Deadlines, &table, &contents, &[later], between).await?.is_empty() {
                return Ok(Some(table.name));
            }
        }
        Ok(None)
    }

    /// The columns that were not compared although they differ, as `<service>/<table>.<column>`.
    pub(crate) fn ignored_columns(&self) -> BTreeSet<String> {
        let tables = self.tables.ignored.iter();
        tables.flat_map(|(table, columns)| columns.iter().map(move |column| format!("{table}.{column}"))).collect()
    }

    /// Equal for interleavings that had the same requests and call results, and have published and scheduled the same events. The numbers and
    /// dates in events do not count, because a wrong amount is often in an event as well as in a row.
    fn signature(&self, halt: &Halt, texts: &mut HashMap<usize, String>) -> Vec<String> {
        let mut events = Vec::from_iter(self.scheduled(&halt.state).map(|(_, event)| event));
        let mut signature = Vec::new();
        for (&(step, _), transition) in halt.path.iter().zip(self.along(&halt.path)) {
            events.extend(&transition.published);
            signature.extend(transition.outcome.as_ref().and_then(|outcome| self.call_of(outcome)));
            if let Action::Input(input) = step.action {
                signature.push(format!("request {input}"));
            }
        }
        for number in events {
            let text = texts.entry(number).or_insert_with(|| {
                let event = &self.executor.steps.events[number];
                let key = self.values.without_ids(&event.metadata().key);
                let mut body = Json::parse(&event.raw().body).unwrap_or_default();
                rewrite(&mut body, "", &mut |_, value| {
                    if value.as_str().is_none_or(|text| text.parse::<f64>().is_ok() || rows::date_of(text).is_some()) {
                        *value = Json::Number("0".to_owned());
                    }
                });
                format!("{} {key} {}", event.metadata().event_type, self.values.text(&body))
            });
            signature.push(text.clone());
        }
        signature.sort_unstable();
        signature
    }

    /// Applies `compare` to some contents of a table. Finding the columns that do not count takes further queries and steps, so
    /// that is done only while a difference remains. One that may be harmless becomes a warning of `check`.
    async fn differences(
        &mut self,
        check: Check,
        table: &Table,
        contents: &[usize],
        halts: &[&Halt],
        compare: impl Fn(&Comparison<'_>, &[&[Row]]) -> Vec<Difference>,
    ) -> anyhow::Result<Vec<Difference>> {
        let mut all = Vec::new();
        for content in contents {
            all.push(self.rows_of(table, &self.executor.contents[*content].snapshot.clone()).await?);
        }
        let rows = Vec::from_iter(all.iter().map(|rows| &rows[..]));
        let remaining = |this: &Self| compare(&this.tables.comparison(table), &rows);
        if remaining(self).is_empty() {
            return Ok(Vec::new());
        }
        self.find_versions(table).await?;
        if remaining(self).is_empty() {
            return Ok(Vec::new());
        }
        for halt in halts {
            self.find_random_columns(table, halt).await?;
        }
        let mut certain = Vec::new();
        for difference in remaining(self) {
            match self.why_harmless(table, &difference, halts).await? {
                Some(doubt) => self.warn(check, doubt, table, difference, halts),
                None => certain.push(difference),
            }
        }
        Ok(certain)
    }

    fn warn(&mut self, check: Check, doubt: &str, table: &Table, difference: Difference, halts: &[&Halt]) {
        let place = place_of(table, &difference);
        if self.columns.undecided.contains_key(&place) {
            return;
        }
        let problem = format!("cannot tell whether {place} may differ: {doubt}");
        let remedy = format!(
            r#"if it must not, add "compare": [{place:?}] to {FILE}, and otherwise "waive": {{"rows": {{{place:?}: "REASON"}}}}"#
        );
        let finding =
            Finding { remedy, is_certain: false, ..self.finding(check, problem, table, vec![difference], halts) };
        self.columns.undecided.insert(place, finding);
    }

    pub(super) async fn rows_of(&mut self, table: &Table, snapshot: &Snapshot) -> anyhow::Result<Rc<[Row]>> {
        self.tables.rows(self.executor.runner, &self.values, table, snapshot).await
    }

    /// The tables that some step has changed, and that the project has not waived.
    fn compared_tables(&self) -> Vec<Table> {
        let mut tables = Table::all(self.executor.runner, &self.checks.waivers.rows);
        tables.retain(|table| self.reached.tables.contains(&(table.service_name.clone(), table.layout.name.clone())));
        tables
    }

    fn content_at(&self, halt: &Halt, service: usize) -> usize {
        self.states[halt.state.services[service]].content
    }

    /// The steps of an interleaving that write a table.
    pub(super) fn writes(&self, halt: &Halt, table: &Table) -> Vec<Taken> {
        // The first content of a service has the service's number.
        let mut content = table.service;
        let mut writes = Vec::new();
        for (&(step, _), transition) in halt.path.iter().zip(self.along(&halt.path)) {
            let Some(outcome) = transition.outcome.as_ref().filter(|_| step.service == table.service) else { continue };
            if outcome.changed.contains(&table.layout.name) {
                writes.push((content, step, Rc::clone(outcome)));
            }
            content = outcome.to;
        }
        writes
    }

    /// The timelines have only the steps of the table's service, since no other step touches its rows.
    fn finding(
        &self,
        check: Check,
        problem: String,
        table: &Table,
        differences: Vec<Difference>,
        halts: &[&Halt],
    ) -> Finding {
        let name = &table.service_name;
        let sides = if halts.len() == 1 { ["before", "after"] } else { ["one interleaving", "the other"] };
        let rows = TableDifferences { table: table.name.clone(), sides, differences };
        let titles = if halts.len() == 1 { &["the interleaving"][..] } else { &rows.sides };
        let timeline = |(halt, title): (&&Halt, &&str)| {
            let mut steps = self.interleaving(&halt.path).timeline;
            steps.retain(|line| line.service == *name);
            Timeline { title: format!("{title}, with the steps of {name}"), steps }
        };
        let place = place_of(table, &rows.differences[0]);
        Finding {
            check,
            problem,
            remedy: format!("if that is meant, list {place:?} under `waive.rows` in {FILE}"),
            is_certain: true,
            fails: false,
            timelines: halts.iter().zip(titles).map(timeline).collect(),
            trace: self.trace(&halts[halts.len() - 1].path),
            rows: Some(rows),
        }
    }
}

/// The table or the column, as the settings name it.
fn place_of(table: &Table, difference: &Difference) -> String {
    match &difference.column {
        Some(column) => format!("{}.{column}", table.name),
        None => table.name.clone(),
    }
}
