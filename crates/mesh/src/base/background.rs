//! Tracks the health of background tasks. Without this, a task that always fails would look idle.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use protocol::status::{CheckReport, Report};
use tokio::time::Instant;

use super::metrics;

/// Consecutive failures at which a task counts as failing. Fewer are usually a lost connection or a lock conflict.
const FAILING_FROM: u32 = 3;

/// How often the log repeats that a task is failing.
const REMIND_EVERY: Duration = Duration::from_secs(60);

/// Stored errors are truncated to this length.
const ERROR_CHARS_MAX: usize = 500;

/// The background tasks of a process whose last run failed.
#[derive(Debug, Default)]
pub(crate) struct Background(Mutex<BTreeMap<&'static str, Failures>>);

#[derive(Debug, Default)]
struct Failures {
    in_row: u32,
    error: String,
    logged_at: Option<Instant>,
}

impl Background {
    /// Records how one run of a task ended, and passes on its result.
    pub(crate) fn record<T>(&self, task: &'static str, ended: Result<T, impl Display>) -> Option<T> {
        match &ended {
            Ok(_) => self.succeeded(task),
            Err(error) => self.failed(task, error),
        }
        ended.ok()
    }

    pub(crate) fn succeeded(&self, task: &'static str) {
        metrics::background_failing(task, false);
        if let Some(failures) = self.lock().remove(task).filter(|failures| failures.in_row >= FAILING_FROM) {
            tracing::info!(task, failures = failures.in_row, "background work succeeds again");
        }
    }

    pub(crate) fn failed(&self, task: &'static str, error: &dyn Display) {
        let mut tasks = self.lock();
        let failures = tasks.entry(task).or_default();
        failures.in_row = failures.in_row.saturating_add(1);
        failures.error = error.to_string().chars().take(ERROR_CHARS_MAX).collect();
        let in_row = failures.in_row;
        let error = failures.error.as_str();
        metrics::background_failing(task, in_row >= FAILING_FROM);
        if in_row == 1 {
            tracing::warn!(task, error, "background work failed; it is tried again");
        } else if in_row >= FAILING_FROM && failures.logged_at.is_none_or(|at| at.elapsed() >= REMIND_EVERY) {
            tracing::error!(task, in_row, error, "background work keeps failing");
            failures.logged_at = Some(Instant::now());
        }
    }

    /// Whether the task's last run failed.
    pub(crate) fn has_failed(&self, task: &str) -> bool {
        self.lock().contains_key(task)
    }

    /// Adds a failed check for each task that keeps failing. The process stays ready, since its replicas would fail too.
    pub(crate) fn add_to(&self, mut report: Report) -> Report {
        for (name, Failures { in_row, error, .. }) in self.lock().iter() {
            if *in_row >= FAILING_FROM {
                let detail = Some(format!("failed {in_row} times in a row: {error}"));
                report.checks.push(CheckReport { name: (*name).to_owned(), ok: false, detail });
            }
        }
        report
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<&'static str, Failures>> {
        // The map is consistent between any two statements, so a poisoned lock is safe to use.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::metrics::Exposition;

    #[test]
    fn a_task_is_failing_from_its_third_failure_in_a_row_until_it_succeeds() {
        let background = Background::default();
        let after = |ended: Result<(), &str>| {
            let text = Exposition::of(|| _ = background.record("janitor", ended));
            let report = background.add_to(Report { ready: true, checks: Vec::new() });
            assert!(report.ready);
            let details: Vec<String> = report.checks.into_iter().filter_map(|check| check.detail).collect();
            (text.contains("background_task_failing{task=\"janitor\"} 1"), details.concat())
        };
        for ended in [Err("a"), Err("b"), Ok(()), Err("c"), Err("d")] {
            assert_eq!(after(ended), (false, String::new()));
        }
        assert_eq!(after(Err("e")), (true, "failed 3 times in a row: e".to_owned()));
        assert_eq!(after(Ok(())), (false, String::new()));
    }
}
