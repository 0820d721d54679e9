//! The report that `explore` prints.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;

use cli_base::output::{Escaped, table};
use indicatif::HumanCount;
use serde::Serialize;
use uuid::Uuid;

use crate::interleaving::Line;

/// The rows of one result of a race that the text shows.
const ROWS_MAX: usize = 12;

#[derive(Debug, Default, Serialize)]
pub(crate) struct Report {
    /// Whether nothing failed, and with `--strict` nothing was cut short; determines the exit code.
    pub(crate) passed: bool,
    /// All that was cut short, in any flow or race.
    pub(crate) cut_short: BTreeSet<String>,
    pub(crate) flows: Vec<FlowReport>,
    /// With `--races`.
    pub(crate) races: Option<Races>,
    /// The subscribers that ran in no order of any flow, as `<service>/<name>`.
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
    /// How it began, if its captured state alone did not lead to its captured ending.
    pub(crate) began: Option<&'static str>,
    pub(crate) orders: u64,
    pub(crate) failed_orders: u64,
    pub(crate) endings: Vec<Ending>,
    /// The services in which `mesh.key_order` has ruled out orders.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) narrowed_by_key_order: BTreeSet<String>,
    /// For each subscriber with an outside call, what stays open in some order while that keeps failing.
    pub(crate) left_open: BTreeMap<String, BTreeSet<String>>,
    /// The steps that ran on the services. Interleavings share those that start from the same rows.
    pub(crate) steps_run: u64,
    /// The limit that ended the search.
    pub(crate) ended_by: Option<String>,
    /// Why some interleavings were not followed to their end.
    pub(crate) cut_short: BTreeSet<String>,
    /// The publishers that did not run. Their captured events came in every interleaving, which they might have refused.
    pub(crate) not_redone: BTreeSet<String>,
    /// The problems of the interleaving in `timeline`, and that of a captured ending which is out of reach.
    pub(crate) problems: Vec<String>,
    /// The steps of an interleaving that fails.
    pub(crate) timeline: Vec<Line>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Ending {
    pub(crate) ending: String,
    pub(crate) orders: u64,
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct Races {
    /// The pairs of steps that were overlapped, by service.
    pub(crate) pairs: BTreeMap<String, u64>,
    /// The pairs in which one flow kept the other from getting to its step.
    pub(crate) pairs_out_of_reach: u64,
    pub(crate) steps_run: u64,
    /// Why some pairs were not overlapped.
    pub(crate) cut_short: BTreeSet<String>,
    /// One for each two handlers.
    pub(crate) failed: Vec<Race>,
}

/// Two steps whose overlap goes wrong.
#[derive(Debug, Serialize)]
pub(crate) struct Race {
    pub(crate) service: String,
    pub(crate) fault: Fault,
    /// The one that was held, and the one that ran meanwhile.
    pub(crate) steps: [RacingStep; 2],
    /// Where the first was held.
    pub(crate) held: String,
    /// How many further copies of the flow had come before.
    pub(crate) after_copies: u64,
    /// The rows and events in which the results differ; of a deadlock, the rows that the steps write.
    pub(crate) rows: Vec<RaceRows>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Fault {
    LostUpdate,
    WriteSkew,
    Deadlock,
}

#[derive(Debug, Clone, Serialize)]
pub(crate) struct RacingStep {
    /// The subscriber, operation or timer.
    pub(crate) name: String,
    /// The event that it consumes or is to publish, with its key.
    pub(crate) event: String,
    pub(crate) flow: String,
}

#[derive(Debug, Serialize)]
pub(crate) struct RaceRows {
    /// How the steps ran.
    pub(crate) order: &'static str,
    pub(crate) rows: Vec<String>,
}

impl FlowReport {
    /// Why its orders are not all.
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
        let lists = [
            ("subscribers that no order reached", Vec::from_iter(&self.subscribers_not_reached)),
            ("declared events that no order reached", Vec::from_iter(&self.events_not_reached)),
            ("left out, for lack of a database or of the runtime", Vec::from_iter(&self.left_out)),
            ("checks", Vec::from_iter(&self.checks)),
            ("not run, as they do not end in .sql", Vec::from_iter(&self.not_run)),
        ];
        for (label, names) in lists.into_iter().filter(|(_, names)| !names.is_empty()) {
            writeln!(f, "{label}: {}", joined(names, ", "))?;
        }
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
        let ([orders, failed, steps], gaps) =
            ([self.orders, self.failed_orders, self.steps_run].map(HumanCount), self.gaps());
        let is_only_ending = self.failed_orders == 0 && !self.problems.is_empty();
        let failed =
            if is_only_ending { "the captured ending is out of reach".to_owned() } else { format!("failed: {failed}") };
        writeln!(f, "  distinct orders: {orders}, {}; {failed}; steps run: {steps}", extent(&gaps))?;
        let width = orders.to_string().len();
        for Ending { ending, orders } in &self.endings {
            writeln!(f, "    {:>width$}  {}", HumanCount(*orders).to_string(), Escaped(ending))?;
        }
        if !self.narrowed_by_key_order.is_empty() {
            let (setting, services) = (nats_rules::KEY_ORDER, joined(&self.narrowed_by_key_order, ", "));
            writeln!(f, "  not tried: the orders that {setting} rules out in {services}")?;
        }
        gaps.iter().try_for_each(|why| writeln!(f, "  cut short: {}", Escaped(why)))?;
        self.began
            .iter()
            .try_for_each(|how| writeln!(f, "  it ran {how}, as it does not end as captured otherwise"))?;
        self.not_redone
            .iter()
            .try_for_each(|name| writeln!(f, "  {} did not run: its events are the captured ones", Escaped(name)))?;
        for (caller, open) in &self.left_open {
            let nothing = if open.is_empty() { " nothing that is declared" } else { "" };
            writeln!(f, "  while the call of {} keeps failing, this can stay open:{nothing}", Escaped(caller))?;
            open.iter().try_for_each(|open| writeln!(f, "    {}", Escaped(open)))?;
        }
        if !self.timeline.is_empty() {
            let numbered = self.timeline.iter().zip(1..);
            let lines =
                numbered.map(|(line, number)| [format!("{number:>2}.")].into_iter().chain(line.cells(&self.key)));
            writeln!(f, "\n  an order that fails, for the key {}:\n{}", Escaped(&self.key), table("  ", lines))?;
        }
        self.problems.iter().try_for_each(|problem| writeln!(f, "  ! {}", Escaped(problem)))
    }
}

impl fmt::Display for Races {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [pairs, steps] = [self.pairs.values().sum(), self.steps_run].map(HumanCount);
        let (extent, failed) = (extent(&self.cut_short), self.failed.len());
        writeln!(f, "races\n  pairs of steps: {pairs}, {extent}; failed: {failed}; steps run: {steps}")?;
        for (service, count) in &self.pairs {
            writeln!(f, "    {:>1$}  {2}", HumanCount(*count).to_string(), pairs.to_string().len(), Escaped(service))?;
        }
        if self.pairs_out_of_reach > 0 {
            writeln!(f, "  pairs in which one flow keeps the other from its step: {}", self.pairs_out_of_reach)?;
        }
        self.cut_short.iter().try_for_each(|why| writeln!(f, "  cut short: {}", Escaped(why)))?;
        self.failed.iter().try_for_each(|race| write!(f, "\n{race}"))
    }
}

impl fmt::Display for Race {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (fault, meanwhile) = match self.fault {
            Fault::LostUpdate => {
                ("a lost update", "waits for its lock, and the result is that of neither serial order")
            }
            Fault::WriteSkew => ("a write skew", "runs to its end, and the result is that of neither serial order"),
            Fault::Deadlock => ("a deadlock", "takes a lock that 1 needs, and waits for one that 1 has"),
        };
        let copies = format!(", after {} further copies of the flow", HumanCount(self.after_copies));
        writeln!(f, "  ! {fault} in {}{}", Escaped(&self.service), if self.after_copies > 0 { &copies } else { "" })?;
        let steps = self
            .steps
            .iter()
            .zip(1..)
            .map(|(it, n)| [format!("{n}."), it.name.clone(), it.event.clone(), it.flow.clone()]);
        writeln!(f, "{}    1 is held {}; 2 {meanwhile}", table("    ", steps), self.held)?;
        for RaceRows { order, rows } in &self.rows {
            writeln!(f, "    {order}:{}", if rows.is_empty() { " none of these" } else { "" })?;
            rows.iter().take(ROWS_MAX).try_for_each(|row| writeln!(f, "      {}", Escaped(row)))?;
            if rows.len() > ROWS_MAX {
                writeln!(f, "      and {} more, which --json lists", rows.len() - ROWS_MAX)?;
            }
        }
        Ok(())
    }
}
