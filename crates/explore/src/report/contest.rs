//! The part of the report on whole flows that compete.

use std::collections::BTreeSet;
use std::fmt;

use capture::Flow;
use cli_base::output::{Escaped, table};
use indicatif::HumanCount;
use serde::Serialize;
use uuid::Uuid;

use super::joined;
use crate::interleaving::Line;
use crate::settings::FILE;

const LABELS: [&str; 2] = ["A", "B"];

#[derive(Debug, Default, Serialize)]
pub(crate) struct WholeFlows {
    /// The pairs of flows that share rows.
    pub(crate) pairs: u64,
    /// Those among them that met where one item was left.
    pub(crate) pairs_at_limit: u64,
    /// As `<service>/<table>`.
    pub(crate) shared_tables: BTreeSet<String>,
    pub(crate) interleavings: u64,
    /// The bound on the switches from one flow to the other.
    pub(crate) switches_max: usize,
    pub(crate) steps_run: u64,
    /// The pairs and interleavings that could not be judged, with the reasons.
    pub(crate) not_followed: BTreeSet<String>,
    pub(crate) failed: Vec<Anomaly>,
}

/// An interleaving that goes wrong.
#[derive(Debug, Serialize)]
pub(crate) struct Anomaly {
    #[serde(flatten)]
    pub(crate) found: Found,
    pub(crate) flows: [Competitor; 2],
    /// How many further copies of the first flow had come before.
    pub(crate) after_copies: u64,
    /// The capacity that was lowered instead, as `<service>/<table>.<column> = <value>`.
    pub(crate) lowered: Option<String>,
    pub(crate) timeline: Vec<SidedLine>,
    #[serde(skip)]
    pub(crate) capture: Flow,
}

#[derive(Debug, Serialize)]
pub(crate) struct Found {
    pub(crate) fault: Fault,
    /// The handler, the column or the events at fault. Each is reported once.
    #[serde(skip)]
    pub(crate) subject: String,
    pub(crate) problem: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Fault {
    /// Both flows pass a check that in turn only one passes.
    Oversell,
    LostUpdate,
    /// A step puts back the value from before its flow, over the other flow's write.
    StaleUndo,
    StepFails,
    /// An end, an undo or a query of the project is wrong.
    CheckFails,
}

#[derive(Debug, Serialize)]
pub(crate) struct Competitor {
    pub(crate) flow_id: Uuid,
    pub(crate) is_copy: bool,
    pub(crate) key: String,
}

#[derive(Debug, Serialize)]
pub(crate) struct SidedLine {
    /// The index of its flow.
    pub(crate) flow: usize,
    #[serde(flatten)]
    pub(crate) line: Line,
}

impl fmt::Display for WholeFlows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { pairs, pairs_at_limit, switches_max, .. } = self;
        let steps = HumanCount(self.steps_run);
        writeln!(
            f,
            "  pairs of whole flows that share rows: {pairs}; steps run: {steps}; failed: {}",
            self.failed.len()
        )?;
        if *pairs > 0 {
            let interleavings = HumanCount(self.interleavings);
            writeln!(
                f,
                "    interleavings: {interleavings}, each with at most {switches_max} switches between the flows"
            )?;
            writeln!(f, "    pairs that were taken to the last item: {pairs_at_limit}")?;
            writeln!(f, "    shared tables: {}", joined(&self.shared_tables, ", "))?;
        }
        self.not_followed.iter().try_for_each(|what| writeln!(f, "    not judged: {}", Escaped(what)))?;
        self.failed.iter().try_for_each(|anomaly| write!(f, "\n{anomaly}"))
    }
}

impl fmt::Display for Anomaly {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (title, remedy) = match self.found.fault {
            Fault::Oversell => {
                ("an oversell", "reserve in the step that checks, or let the later step check again and refuse")
            }
            Fault::LostUpdate => {
                ("a lost update", "read and write in one step, or write the change and not its result")
            }
            Fault::StaleUndo => ("an undo restores an old value", "let the undo take back only its own flow's change"),
            Fault::StepFails => {
                ("a step fails", "let the step expect that shared rows have changed since the previous one")
            }
            Fault::CheckFails => ("a check fails", "the check passes if the flows run in turn"),
        };
        write!(f, "  ! two flows compete: {title}")?;
        if self.after_copies > 0 {
            write!(f, ", after {} further copies of the flow", HumanCount(self.after_copies))?;
        }
        if let Some(capacity) = &self.lowered {
            write!(f, ", with {}", Escaped(capacity))?;
        }
        writeln!(f)?;
        for (label, Competitor { flow_id, is_copy, key }) in LABELS.iter().zip(&self.flows) {
            let copy = if *is_copy { "a copy of " } else { "" };
            writeln!(f, "    {label} is {copy}flow {flow_id}, with the key {}", Escaped(key))?;
        }
        let cells = |(SidedLine { flow, line }, number): (&SidedLine, usize)| {
            [format!("{number:>2}."), LABELS[*flow].to_owned()].into_iter().chain(line.cells(&self.flows[*flow].key))
        };
        write!(f, "{}", table("    ", self.timeline.iter().zip(1..).map(cells)))?;
        writeln!(f, "    {}\n    {remedy}", Escaped(&self.found.problem))?;
        if matches!(self.found.fault, Fault::LostUpdate | Fault::StaleUndo) {
            writeln!(f, "    if it is meant as it is, list {:?} under `waive.rows` in {FILE}", self.found.subject)?;
        }
        Ok(())
    }
}
