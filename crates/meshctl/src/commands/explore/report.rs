//! The report that `explore` prints.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;

use indicatif::HumanCount;
use serde::Serialize;
use uuid::Uuid;

use super::interleaving::Line;
use crate::base::output::{Escaped, table};

#[derive(Debug, Serialize)]
pub(super) struct Report {
    /// Whether no interleaving failed; determines the exit code.
    pub(super) passed: bool,
    pub(super) flows: Vec<FlowReport>,
    /// The services whose handlers did not run, because they cannot be rewound.
    pub(super) left_out: Vec<String>,
    /// The files of the project's checks.
    pub(super) checks: Vec<String>,
    /// The other files in their folder.
    pub(super) not_run: Vec<String>,
    /// The capture of the first failure.
    pub(super) saved: Option<PathBuf>,
}

#[derive(Debug, Serialize)]
pub(super) struct FlowReport {
    pub(super) flow_id: Uuid,
    /// How the captured interleaving ended. None if no declaration covers the flow.
    pub(super) captured_state: Option<String>,
    pub(super) orders: u64,
    pub(super) failed_orders: u64,
    /// The steps that ran on the services. Interleavings share those that start from the same state.
    pub(super) steps_run: u64,
    /// The limit that ended the search. None if `orders` are all.
    pub(super) ended_by: Option<String>,
    /// Why some interleavings were not followed to their end.
    pub(super) cut_short: BTreeSet<String>,
    /// The publishers that did not run. Their captured events came in every interleaving, which they might have refused.
    pub(super) not_redone: BTreeSet<String>,
    /// The problems of the shortest interleaving that fails.
    pub(super) problems: Vec<String>,
    /// The steps of that interleaving.
    pub(super) timeline: Vec<Line>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.flows.iter().try_for_each(|flow| writeln!(f, "{flow}"))?;
        if !self.left_out.is_empty() {
            writeln!(f, "left out, for lack of a database or of the runtime: {}", self.left_out.join(", "))?;
        }
        for (label, files) in [("checks", &self.checks), ("not run, as they do not end in .sql", &self.not_run)] {
            if !files.is_empty() {
                writeln!(f, "{label}: {}", Escaped(files.join(", ")))?;
            }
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
            None => writeln!(f, "flow {}: flows.json does not declare it, so its end is not checked", self.flow_id)?,
        }
        let [orders, failed, steps] = [self.orders, self.failed_orders, self.steps_run].map(HumanCount);
        let extent = self
            .ended_by
            .as_ref()
            .map_or("which is all".to_owned(), |limit| format!("NOT ALL: {limit} ended the search"));
        writeln!(f, "  distinct orders: {orders}, {extent}; failed: {failed}; steps run: {steps}")?;
        self.cut_short.iter().try_for_each(|why| writeln!(f, "  some orders stop early: {}", Escaped(why)))?;
        self.not_redone
            .iter()
            .try_for_each(|name| writeln!(f, "  {} did not run: its events are the captured ones", Escaped(name)))?;
        if self.problems.is_empty() {
            return Ok(());
        }
        let lines = self
            .timeline
            .iter()
            .zip(1..)
            .map(|(line, number)| [format!("{number:>2}.")].into_iter().chain(line.cells()));
        writeln!(f, "\n  the shortest order that fails:\n{}", table("  ", lines))?;
        self.problems.iter().try_for_each(|problem| writeln!(f, "  ! {}", Escaped(problem)))
    }
}
