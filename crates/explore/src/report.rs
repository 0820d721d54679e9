//! The report that `explore` prints.

pub(crate) mod contest;
pub(crate) mod races;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;

use cli_base::output::{Escaped, table};
use indicatif::HumanCount;
use serde::Serialize;
use uuid::Uuid;

use crate::checklist::{Check, Entry, State};
use crate::finding::{Finding, TableDifferences, Timeline};
use crate::interleaving::Line;
use crate::rows::Difference;
use crate::settings::FILE;
use races::Races;

/// The most differences in one table that the text shows.
const DIFFERENCES_MAX: usize = 5;

#[derive(Debug, Default, Serialize)]
pub(crate) struct Report {
    /// Whether nothing failed, with `--strict` nothing was cut short, and with `thorough` no check was skipped.
    pub(crate) passed: bool,
    /// The project's setting.
    pub(crate) thorough: bool,
    /// Every check, as made or skipped.
    pub(crate) checklist: Vec<Entry>,
    /// All that was cut short, in any flow or race.
    pub(crate) cut_short: BTreeSet<String>,
    pub(crate) flows: Vec<FlowReport>,
    /// With `--races`.
    pub(crate) races: Option<Races>,
    /// The subscribers that ran in no interleaving of any flow, as `<service>/<name>`.
    pub(crate) subscribers_not_reached: BTreeSet<String>,
    /// The declared events that none published, as `<domain>.<event>`.
    pub(crate) events_not_reached: BTreeSet<String>,
    /// The services whose handlers did not run, because they cannot be rewound.
    pub(crate) left_out: Vec<String>,
    /// The files of the project's checks.
    pub(crate) checks: Vec<String>,
    /// The other files in their folder.
    pub(crate) not_run: Vec<String>,
    /// The capture of the first failure.
    pub(crate) saved: Option<PathBuf>,
}

#[derive(Debug, Serialize)]
pub(crate) struct FlowReport {
    pub(crate) flow_id: Uuid,
    /// The key of its first event.
    pub(crate) key: String,
    /// How the captured interleaving ended. None if no declaration covers the flow.
    pub(crate) captured_state: Option<String>,
    /// How it began, if its captured state alone did not lead it as the capture went.
    pub(crate) began: Option<String>,
    pub(crate) orders: u64,
    pub(crate) failed_orders: u64,
    pub(crate) endings: Vec<Ending>,
    /// The services in which `mesh.key_order` has ruled out interleavings.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) narrowed_by_key_order: BTreeSet<String>,
    /// For each subscriber with an outside call, what stays open in some interleaving while that keeps failing.
    pub(crate) left_open: BTreeMap<String, BTreeSet<String>>,
    /// For each such subscriber, the scheduled events that then wait behind it, in a flow that has not ended.
    pub(crate) blocked_deadlines: BTreeMap<String, BTreeSet<String>>,
    /// The steps that ran on the services. Interleavings share those that start from the same rows.
    pub(crate) steps_run: u64,
    /// The limit that ended the search.
    pub(crate) ended_by: Option<String>,
    /// Why some interleavings were not followed to their end.
    pub(crate) cut_short: BTreeSet<String>,
    /// The checks that were skipped in this flow, wholly or in part.
    pub(crate) skipped_checks: Vec<Check>,
    /// The columns that differ between interleavings, and were not compared because they only count or are random.
    pub(crate) ignored_columns: BTreeSet<String>,
    /// The publishers that did not run. Their captured events came in every interleaving, which they might have refused.
    pub(crate) not_redone: BTreeSet<String>,
    /// The problems of the interleaving in `timeline`, and that of a captured ending which is out of reach.
    pub(crate) problems: Vec<String>,
    /// The steps of an interleaving that fails.
    pub(crate) timeline: Vec<Line>,
    pub(crate) findings: Vec<Finding>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Ending {
    pub(crate) ending: String,
    pub(crate) orders: u64,
}

impl FlowReport {
    pub(crate) fn has_failed(&self) -> bool {
        !self.problems.is_empty() || self.findings.iter().any(|finding| finding.fails)
    }

    /// Why its interleavings are not all.
    pub(crate) fn gaps(&self) -> Vec<String> {
        self.ended_by.iter().map(|limit| format!("{limit} ended the search")).chain(self.cut_short.clone()).collect()
    }
}

fn joined<'a>(texts: impl IntoIterator<Item = &'a String>, between: &str) -> Escaped<String> {
    Escaped(Vec::from_iter(texts.into_iter().map(String::as_str)).join(between))
}

fn extent<'a>(gaps: impl IntoIterator<Item = &'a String>) -> &'static str {
    if gaps.into_iter().next().is_none() { "which is all" } else { "NOT ALL" }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.cut_short.is_empty() {
            writeln!(f, "NOT ALL: {}\n", joined(&self.cut_short, "; "))?;
        }
        self.flows.iter().try_for_each(|flow| writeln!(f, "{flow}"))?;
        self.races.iter().try_for_each(|races| writeln!(f, "{races}"))?;
        for (caller, deadlines) in self.blocked_deadlines() {
            let deadlines = joined(deadlines, ", ");
            writeln!(
                f,
                "warning: while the call of {} keeps failing, it blocks the deadline {deadlines}",
                Escaped(caller)
            )?;
            writeln!(
                f,
                "  let the call give up before that, with its options `give_up` and `give_up_after` (`giveUp` and `giveUpAfter`)\n"
            )?;
        }
        self.write_checklist(f)?;
        let ignored = BTreeSet::from_iter(self.flows.iter().flat_map(|flow| &flow.ignored_columns));
        let lists = [
            ("columns that were not compared, as they only count or are random", Vec::from_iter(ignored)),
            ("subscribers that no interleaving reached", Vec::from_iter(&self.subscribers_not_reached)),
            ("declared events that no interleaving reached", Vec::from_iter(&self.events_not_reached)),
            ("left out, for lack of a database or of the runtime", Vec::from_iter(&self.left_out)),
            ("queries", Vec::from_iter(&self.checks)),
            ("not run, as they do not end in .sql", Vec::from_iter(&self.not_run)),
        ];
        for (label, names) in lists.into_iter().filter(|(_, names)| !names.is_empty()) {
            writeln!(f, "{label}: {}", joined(names, ", "))?;
        }
        self.write_verdict(f)?;
        self.saved
            .iter()
            .try_for_each(|file| writeln!(f, "run the first failure again: meshctl replay {}", Escaped(file.display())))
    }
}

impl fmt::Display for FlowReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.captured_state {
            Some(state) => writeln!(f, "flow {}, captured as {}", self.flow_id, Escaped(state))?,
            None => writeln!(
                f,
                "flow {}: it has no entry event, or no event is an end, so its end is not checked",
                self.flow_id
            )?,
        }
        let [orders, failed, steps] = [self.orders, self.failed_orders, self.steps_run].map(HumanCount);
        let gaps = self.gaps();
        let is_only_ending = self.failed_orders == 0 && !self.problems.is_empty();
        let failed =
            if is_only_ending { "the captured ending is out of reach".to_owned() } else { format!("failed: {failed}") };
        writeln!(f, "  distinct interleavings: {orders}, {}; {failed}; steps run: {steps}", extent(&gaps))?;
        let width = orders.to_string().len();
        for Ending { ending, orders } in &self.endings {
            writeln!(f, "    {:>width$}  {}", HumanCount(*orders).to_string(), Escaped(ending))?;
        }
        if !self.narrowed_by_key_order.is_empty() {
            let setting = protocol::nats::KEY_ORDER;
            let services = joined(&self.narrowed_by_key_order, ", ");
            writeln!(f, "  not tried: the interleavings that {setting} rules out in {services}")?;
        }
        gaps.iter().try_for_each(|why| writeln!(f, "  cut short: {}", Escaped(why)))?;
        if !self.skipped_checks.is_empty() {
            let names = Vec::from_iter(self.skipped_checks.iter().map(ToString::to_string));
            writeln!(f, "  not checked, or not everywhere: {}", names.join(", "))?;
        }
        self.began.iter().try_for_each(|how| writeln!(f, "  it ran {how}, as it does not go as captured otherwise"))?;
        self.not_redone
            .iter()
            .try_for_each(|name| writeln!(f, "  {} did not run: its events are the captured ones", Escaped(name)))?;
        for (caller, open) in &self.left_open {
            let outcome = if open.is_empty() { "the flow still ends as declared" } else { "this can stay open:" };
            writeln!(f, "  while the call of {} keeps failing, {outcome}", Escaped(caller))?;
            open.iter().try_for_each(|open| writeln!(f, "    {}", Escaped(open)))?;
        }
        if !self.timeline.is_empty() {
            writeln!(
                f,
                "\n  an interleaving that fails, for the key {}:\n{}",
                Escaped(&self.key),
                self.numbered("  ", &self.timeline)
            )?;
        }
        self.problems.iter().try_for_each(|problem| writeln!(f, "  ! {}", Escaped(problem)))?;
        self.findings.iter().try_for_each(|finding| self.write_finding(f, finding))
    }
}

impl FlowReport {
    fn write_finding(&self, f: &mut fmt::Formatter<'_>, finding: &Finding) -> fmt::Result {
        writeln!(f, "\n  {} {}", if finding.fails { "!" } else { "warning:" }, Escaped(&finding.problem))?;
        if let Some(TableDifferences { sides, differences, .. }) = &finding.rows {
            let header = ["column", sides[0], sides[1], "row"].map(str::to_owned);
            let cells = |Difference { column, row, values: [one, other] }: &Difference| {
                let column = column.as_deref().unwrap_or("(all)");
                [column, one, other, row.as_deref().unwrap_or_default()].map(|text| format!("{text:.100}"))
            };
            write!(
                f,
                "{}",
                table("    ", [header].into_iter().chain(differences.iter().take(DIFFERENCES_MAX).map(cells)))
            )?;
            if differences.len() > DIFFERENCES_MAX {
                writeln!(f, "    and {} more, which --json lists", differences.len() - DIFFERENCES_MAX)?;
            }
        }
        for Timeline { title, steps } in &finding.timelines {
            write!(f, "    {}:\n{}", Escaped(title), self.numbered("    ", steps))?;
        }
        writeln!(f, "    {}", Escaped(&finding.remedy))
    }

    fn numbered(&self, indent: &str, steps: &[Line]) -> String {
        let cells = |(line, number): (&Line, usize)| [format!("{number:>2}.")].into_iter().chain(line.cells(&self.key));
        table(indent, steps.iter().zip(1..).map(cells))
    }
}

impl Report {
    /// Those of all flows. They never fail a run, because waiting for an operator may be intended.
    fn blocked_deadlines(&self) -> BTreeMap<&String, BTreeSet<&String>> {
        let mut all: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for (caller, deadlines) in self.flows.iter().flat_map(|flow| &flow.blocked_deadlines) {
            all.entry(caller).or_default().extend(deadlines);
        }
        all
    }

    fn write_checklist(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rows = Vec::new();
        for Entry { check, state, reasons, waiver } in &self.checklist {
            let mut notes =
                Vec::from_iter(reasons.iter().cloned().chain(waiver.iter().map(|why| format!("waiver: {why}"))));
            let has_run = matches!(state, State::Made | State::Failed | State::Warned);
            let first = if has_run || notes.is_empty() { check.claim().to_owned() } else { notes.remove(0) };
            rows.push([check.to_string(), state.to_string(), first]);
            rows.extend(notes.into_iter().map(|note| [String::new(), String::new(), note]));
        }
        writeln!(f, "checks\n{}", table("  ", rows))
    }

    /// The last word, which never says "passed" without saying what was not checked.
    fn write_verdict(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let skipped = self.checklist.iter().filter(|entry| entry.state == State::Skipped);
        let skipped = Vec::from_iter(skipped.map(|entry| entry.check.to_string())).join(", ");
        let findings = || self.flows.iter().flat_map(|flow| &flow.findings);
        let warnings = findings().filter(|finding| !finding.fails).count();
        let warnings = warnings + self.blocked_deadlines().len();
        write!(f, "{}", if self.passed { "passed" } else { "NOT PASSED" })?;
        if !self.cut_short.is_empty() {
            write!(f, "; the search was cut short")?;
        }
        if !skipped.is_empty() {
            write!(f, "; checks skipped: {skipped}")?;
        }
        if warnings > 0 {
            write!(f, "; warnings: {warnings}")?;
        }
        match (self.thorough, skipped.is_empty()) {
            (true, false) if self.cut_short.is_empty() && !self.flows.iter().any(FlowReport::has_failed) => {
                writeln!(f, "\nto accept that a check is skipped, list it under `waive.checks` in {FILE}")
            }
            (false, _) if findings().any(|finding| finding.is_certain) || !skipped.is_empty() => {
                writeln!(f, "\nwithout \"thorough\": false in {FILE}, a skipped check or a warning fails the run")
            }
            _ => writeln!(f),
        }
    }
}
