//! The part of the report that `--races` adds. Its JSON is a released format: keys and values may only be added.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use cli_base::output::{Escaped, table};
use indicatif::HumanCount;
use serde::Serialize;

use super::contest::WholeFlows;

/// The most rows of one result that the text shows.
const ROWS_MAX: usize = 12;

/// The results of the races so far.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Races {
    /// The pairs of steps that were overlapped, by service.
    pub(crate) pairs: BTreeMap<String, u64>,
    /// The pairs in which one flow kept the other from getting to its step.
    pub(crate) pairs_out_of_reach: u64,
    pub(crate) steps_run: u64,
    /// Why some pairs were not overlapped.
    pub(crate) cut_short: BTreeSet<String>,
    /// At most one for each two handlers.
    pub(crate) failed: Vec<Race>,
    pub(crate) flows: WholeFlows,
}

impl Races {
    pub(crate) fn has_failed(&self) -> bool {
        !self.failed.is_empty() || !self.flows.failed.is_empty()
    }
}

/// Two steps whose overlap goes wrong.
#[derive(Debug, Serialize)]
pub(crate) struct Race {
    pub(crate) service: String,
    pub(crate) fault: Fault,
    /// The step that was held, and the step that ran meanwhile.
    pub(crate) steps: [RacingStep; 2],
    /// Where the first step was held.
    pub(crate) held: String,
    /// Whether the second step waited for a lock of the first.
    pub(crate) second_waited: bool,
    /// How many further copies of the flow had come before.
    pub(crate) after_copies: u64,
    /// The rows and events in which the results differ; of a deadlock, the rows that the steps write.
    pub(crate) rows: Vec<RaceRows>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Fault {
    /// The write of one step is missing from the result.
    LostUpdate,
    /// Both steps acted, although in turn the later one is refused or goes another way.
    CheckThenAct,
    /// Neither step waited for the other, and each missed the other's write.
    WriteSkew,
    Deadlock,
    /// The result is that of neither serial order, and does not show why.
    NotSerializable,
}

#[derive(Debug, Serialize)]
pub(crate) struct RacingStep {
    /// The subscriber, operation or timer.
    pub(crate) name: String,
    /// The event that the step consumes or is to publish, with its key.
    pub(crate) event: String,
    pub(crate) flow: String,
}

#[derive(Debug, Serialize)]
pub(crate) struct RaceRows {
    /// How the steps ran.
    pub(crate) order: &'static str,
    pub(crate) rows: Vec<String>,
}

impl fmt::Display for Races {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pairs = HumanCount(self.pairs.values().sum()).to_string();
        let extent = if self.cut_short.is_empty() { "which is all" } else { "NOT ALL" };
        let failed = self.failed.len();
        let steps = HumanCount(self.steps_run);
        writeln!(f, "races\n  pairs of steps: {pairs}, {extent}; failed: {failed}; steps run: {steps}")?;
        let width = pairs.len();
        for (service, count) in &self.pairs {
            let count = HumanCount(*count).to_string();
            writeln!(f, "    {count:>width$}  {}", Escaped(service))?;
        }
        if self.pairs_out_of_reach > 0 {
            writeln!(f, "  pairs in which one flow keeps the other from its step: {}", self.pairs_out_of_reach)?;
        }
        for why in &self.cut_short {
            writeln!(f, "  cut short: {}", Escaped(why))?;
        }
        write!(f, "{}", self.flows)?;
        for race in &self.failed {
            write!(f, "\n{race}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Race {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "  ! {} in {}", self.fault, Escaped(&self.service))?;
        if self.after_copies > 0 {
            write!(f, ", after {} further copies of the flow", HumanCount(self.after_copies))?;
        }
        writeln!(f)?;
        let steps = self.steps.iter().zip(1..);
        let lines = steps
            .map(|(step, number)| [format!("{number}."), step.name.clone(), step.event.clone(), step.flow.clone()]);
        write!(f, "{}", table("    ", lines))?;
        let meanwhile = match self.fault {
            Fault::Deadlock => "takes a lock that 1 needs, and waits for one that 1 has",
            _ if self.second_waited => "waits for its lock, and the result is that of neither serial order",
            _ => "runs to its end, and the result is that of neither serial order",
        };
        writeln!(f, "    1 is held {}; 2 {meanwhile}", self.held)?;
        for rows in &self.rows {
            write!(f, "{rows}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::LostUpdate => "a lost update",
            Self::CheckThenAct => "a check-then-act race",
            Self::WriteSkew => "a write skew",
            Self::Deadlock => "a deadlock",
            Self::NotSerializable => "a race",
        })
    }
}

impl fmt::Display for RaceRows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "    {}:{}", self.order, if self.rows.is_empty() { " none of these" } else { "" })?;
        for row in self.rows.iter().take(ROWS_MAX) {
            writeln!(f, "      {}", Escaped(row))?;
        }
        if self.rows.len() > ROWS_MAX {
            writeln!(f, "      and {} more, which --json lists", self.rows.len() - ROWS_MAX)?;
        }
        Ok(())
    }
}
