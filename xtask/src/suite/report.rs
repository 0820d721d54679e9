//! The results of test runs: what ran, what failed, and whether that is a pass.

use std::io::{BufRead, BufReader};
use std::iter::Sum;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::Context;

use super::failures::Failures;
use super::named::{self, NamedTest};
use super::summary::Summary;

/// The results of one or more runs of `cargo test`.
#[derive(Debug, Default)]
pub(crate) struct Report {
    summary: Summary,
    /// The tests that ran, each with its modules.
    ran: Vec<String>,
    /// The failures, line by line. A pass has none.
    problems: Vec<String>,
}

impl Report {
    /// Runs a `cargo test` command, and prints its output while it reads it.
    pub(super) fn of(command: &mut Command) -> anyhow::Result<Self> {
        let mut cargo = command.stdout(Stdio::piped()).spawn().context("cannot run the tests")?;
        let output = cargo.stdout.take().context("cannot read the output of the tests")?;
        let mut report = Self::default();
        let mut failures = Failures::default();
        for line in BufReader::new(output).split(b'\n') {
            let line = String::from_utf8_lossy(&line?).into_owned();
            println!("{line}");
            report.summary.read(&line);
            report.ran.extend(named::test_in(&line).map(str::to_owned));
            failures.read(&line);
        }
        report.problems.extend(failures.lines().map(str::to_owned));
        let status = cargo.wait()?;
        if !status.success() {
            report.problems.push(format!("{command:?} ended with {status}"));
        }
        Ok(report)
    }

    /// Fails the report for each of these tests that did not run.
    pub(super) fn require(&mut self, tests: Vec<NamedTest>) {
        let missing = tests.into_iter().filter(|test| !self.ran.iter().any(|ran| test.is(ran)));
        self.problems.extend(missing.map(|test| format!("{test}, which did not run")));
    }

    /// Fails the report for each of these filters that selected no test.
    pub(super) fn require_matches(&mut self, filters: &[&str]) {
        let unused = filters.iter().filter(|filter| !self.ran.iter().any(|ran| ran.contains(**filter)));
        self.problems.extend(unused.map(|filter| format!("no test ran for the filter `{filter}`")));
    }

    /// Repeats the failures, and prints the totals as the last line. Returns whether everything ran and passed.
    pub(crate) fn conclude(&self, took: Duration) -> bool {
        let passed = self.has_passed();
        self.problems.iter().for_each(|line| println!("{line}"));
        println!("\n== all of {} test programs\n{}", self.summary.programs, self.summary.line(passed, took));
        passed
    }

    pub(crate) fn has_passed(&self) -> bool {
        self.problems.is_empty() && self.summary.is_complete()
    }
}

impl Sum for Report {
    fn sum<I: Iterator<Item = Self>>(reports: I) -> Self {
        let mut all = Self::default();
        for report in reports {
            all.summary.add(&report.summary);
            all.ran.extend(report.ran);
            all.problems.extend(report.problems);
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::super::tiers::{SystemPrograms, Tier};
    use super::*;
    use crate::tree::Tree;

    const OUTPUT: &str = "test order::holds ... ok\n\
                          test result: ok. 1 passed; 0 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0.01s";

    fn report(exit_code: u8) -> Report {
        Report::of(Command::new("sh").args(["-c", &format!("echo \"$0\"; exit {exit_code}"), OUTPUT])).unwrap()
    }

    fn problems_when_the_manual_names(test: &str) -> Vec<String> {
        let listed = format!("[[guarantee]]\ntext = \"It holds.\"\ntests = [\"{test}\"]");
        let tree = Tree::of([("tests/guarantees.toml", listed.as_str())]);
        let mut report = report(0);
        report.require(named::tests(&tree, &SystemPrograms::default(), Tier::Quick).unwrap());
        assert_eq!(report.conclude(Duration::ZERO), report.problems.is_empty());
        report.problems
    }

    #[test]
    fn a_named_test_that_did_not_run_fails_the_report() {
        assert_eq!(problems_when_the_manual_names("tests/order.rs::holds"), [""; 0]);
        assert_eq!(
            problems_when_the_manual_names("tests/order.rs::is_kept"),
            ["tests/guarantees.toml:3 names `tests/order.rs::is_kept`, which did not run"]
        );
    }

    /// A program that crashes prints no line of results.
    #[test]
    fn one_failed_command_fails_the_sum() {
        assert!([report(0), report(0)].into_iter().sum::<Report>().conclude(Duration::ZERO));
        assert!(![report(0), report(101)].into_iter().sum::<Report>().conclude(Duration::ZERO));
    }
}
