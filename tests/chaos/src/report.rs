//! Reports a suite's results: text in the terminal, a JSON file and an HTML page.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result};
use serde::Serialize;

use crate::coverage::{self, Required};
use crate::invariants;
use crate::outcome::{Outcome, Verdict};

mod page;

/// The results of a whole suite.
#[derive(Debug, Serialize)]
pub(crate) struct Report<'a> {
    pub(crate) command: String,
    pub(crate) exit_code: u8,
    pub(crate) runs: usize,
    pub(crate) failed: usize,
    pub(crate) recovery_millis_p50: Option<u64>,
    pub(crate) recovery_millis_p99: Option<u64>,
    /// The number of items that each check examined, over all runs.
    pub(crate) invariants: BTreeMap<&'a str, usize>,
    pub(crate) unchecked: BTreeMap<&'static str, &'static str>,
    pub(crate) points_missed: Vec<&'static str>,
    pub(crate) outcomes: &'a [Outcome],
}

impl<'a> Report<'a> {
    pub(crate) fn of(command: String, outcomes: &'a [Outcome], required: Required) -> Report<'a> {
        let mut recovery: Vec<u64> = outcomes.iter().filter_map(|outcome| outcome.recovery_millis).collect();
        recovery.sort_unstable();
        let mut looked = BTreeMap::new();
        for check in outcomes.iter().flat_map(|outcome| &outcome.looked) {
            *looked.entry(check.check.as_str()).or_default() += check.items;
        }
        let points_missed = coverage::missed(outcomes);
        Report {
            command,
            exit_code: exit_code(outcomes, points_missed.iter().any(|point| required.includes(point))),
            runs: outcomes.len(),
            failed: outcomes.iter().filter(|outcome| !outcome.passed()).count(),
            recovery_millis_p50: percentile(&recovery, 50),
            recovery_millis_p99: percentile(&recovery, 99),
            unchecked: invariants::UNCHECKED.into_iter().filter(|(check, _)| !looked.contains_key(check)).collect(),
            invariants: looked,
            points_missed,
            outcomes,
        }
    }

    /// Writes the JSON and the page.
    pub(crate) fn write(&self, directory: &Path) -> Result<()> {
        let json = directory.join("chaos-report.json");
        std::fs::write(&json, serde_json::to_string_pretty(self)?)
            .with_context(|| format!("write {}", json.display()))?;
        let html = directory.join("chaos-report.html");
        std::fs::write(&html, page::render(self)).with_context(|| format!("write {}", html.display()))
    }

    /// Formats the totals for the terminal.
    pub(crate) fn summary(&self) -> String {
        let mut text = format!("\n{} runs, {} failed\n", self.runs, self.failed);
        for (check, items) in &self.invariants {
            text += &format!("  {check:<10} {items} looked at\n");
        }
        for (check, why) in &self.unchecked {
            text += &format!("  {check:<10} not looked at: {why}\n");
        }
        if let (Some(p50), Some(p99)) = (self.recovery_millis_p50, self.recovery_millis_p99) {
            text += &format!("  recovery after the last fault: p50 {p50} ms, p99 {p99} ms\n");
        }
        let mut slowest: BTreeMap<&str, u64> = BTreeMap::new();
        for &(what, millis) in self.outcomes.iter().flat_map(|outcome| &outcome.tally.recoveries) {
            let most = slowest.entry(what).or_default();
            *most = millis.max(*most);
        }
        for (what, millis) in slowest {
            text += &format!("  {what}: within {millis} ms\n");
        }
        if !self.points_missed.is_empty() {
            text += &format!("  fail-points that no process has reached: {}\n", self.points_missed.join(", "));
        }
        for outcome in self.outcomes.iter().filter(|outcome| !outcome.passed()) {
            text += &format!("  {} {}, see above\n", outcome.verdict.word(), outcome.schedule.name);
        }
        text
    }
}

/// Formats a run as one line.
pub(crate) fn line(outcome: &Outcome) -> String {
    let tally = &outcome.tally;
    let orders: usize = tally.orders.values().sum();
    let recovery = outcome.recovery_millis.map_or_else(|| "-".to_owned(), |millis| format!("{millis} ms"));
    format!(
        "{:<10} {:<44} {:>2} faults {:>2} at points {orders:>4} orders {:>3} repeats {:>3} redelivered \
         {:>4} absorbed {:>3} republished {:>2} dead  recovery {recovery:>8}  {:>3} s",
        outcome.verdict.word(),
        outcome.schedule.name,
        outcome.schedule.events.len(),
        tally.injected,
        tally.repeats_in_stream,
        tally.redeliveries,
        tally.duplicates_absorbed,
        tally.republished,
        tally.dead_letters,
        outcome.took_millis / 1_000,
    )
}

/// Formats all details of a failed run.
pub(crate) fn failure(outcome: &Outcome) -> String {
    let mut text =
        format!("\n{} (seed {}): {}\n", outcome.schedule.name, outcome.schedule.seed, outcome.verdict.word());
    for line in outcome.verdict.why().unwrap_or_default().lines() {
        text += &format!("    {line}\n");
    }
    if !outcome.servers.is_empty() {
        text += &format!("  on {}\n", outcome.servers);
    }
    for event in &outcome.schedule.events {
        text += &format!("  fault {event}\n");
    }
    if let Some(smallest) = &outcome.smallest {
        text += &format!("  {} of {} runs fail with only\n", smallest.failures, smallest.tries);
        for event in &smallest.schedule.events {
            text += &format!("    {event}\n");
        }
    }
    if let Some(kept) = &outcome.kept {
        text += &format!("  kept in {}\n", kept.display());
    }
    text
}

fn exit_code(outcomes: &[Outcome], gap: bool) -> u8 {
    // In order of severity: a violated guarantee, a shop that did not become idle, a harness error, a fault that never fired.
    let codes = [1, 4, 8, 9];
    let worst = codes.into_iter().find(|code| outcomes.iter().any(|outcome| outcome.verdict.exit_code() == *code));
    match worst {
        Some(code) => code,
        // A suite that ran nothing, or missed a required fail-point, proves too little.
        None if gap || outcomes.is_empty() => 9,
        None => 0,
    }
}

fn percentile(sorted: &[u64], percent: usize) -> Option<u64> {
    let rank = (sorted.len() * percent).div_ceil(100).max(1);
    sorted.get(rank - 1).copied()
}

/// How often a schedule failed.
pub(crate) fn rate(outcomes: &[Outcome]) -> String {
    let failed = outcomes.iter().filter(|outcome| matches!(outcome.verdict, Verdict::Broken(_) | Verdict::NotQuiet(_)));
    format!("{} of {} runs failed", failed.count(), outcomes.len())
}

#[cfg(test)]
mod tests;
