//! The results of the checks.

use std::fmt;

/// How many violations of one check are printed.
const SHOWN_MAX: usize = 12;

/// The result of one check: how many items it examined, and the violations that it found.
#[derive(Debug, Clone)]
pub struct Check {
    name: &'static str,
    items: usize,
    violations: Vec<String>,
}

impl Check {
    pub(super) fn new(name: &'static str) -> Check {
        Check { name, items: 0, violations: Vec::new() }
    }

    /// Counts one examined item.
    pub(super) fn item(&mut self) {
        self.items += 1;
    }

    /// Notes a violation unless `holds`.
    pub(super) fn ensure(&mut self, holds: bool, violation: impl FnOnce() -> String) {
        if !holds {
            self.violations.push(violation());
        }
    }

    /// Notes a violation.
    pub(super) fn violated(&mut self, violation: String) {
        self.violations.push(violation);
    }

    /// The name of the checked guarantee.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// How many items the check examined.
    #[must_use]
    pub fn items(&self) -> usize {
        self.items
    }

    /// The violations found. Examining no items counts as a violation.
    #[must_use]
    pub fn violations(&self) -> Vec<String> {
        if self.items == 0 { vec!["the check looked at nothing".to_owned()] } else { self.violations.clone() }
    }
}

/// All checks of one run.
#[derive(Debug, Clone)]
pub struct Report {
    checks: Vec<Check>,
}

impl Report {
    pub(super) fn new(checks: Vec<Check>) -> Report {
        Report { checks }
    }

    /// The result of each check.
    #[must_use]
    pub fn checks(&self) -> &[Check] {
        &self.checks
    }

    /// Whether every check examined something and found no violation.
    #[must_use]
    pub fn is_clean(&self) -> bool {
        self.checks.iter().all(|check| check.violations().is_empty())
    }

    /// The names of the checks that failed.
    #[must_use]
    pub fn broken(&self) -> Vec<&'static str> {
        self.checks.iter().filter(|check| !check.violations().is_empty()).map(Check::name).collect()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for check in &self.checks {
            let violations = check.violations();
            let verdict = if violations.is_empty() { "ok" } else { "BROKEN" };
            writeln!(out, "{:<12} {verdict:<7} {} looked at", check.name, check.items)?;
            for violation in violations.iter().take(SHOWN_MAX) {
                writeln!(out, "    {violation}")?;
            }
            if let Some(more) = violations.len().checked_sub(SHOWN_MAX).filter(|more| *more > 0) {
                writeln!(out, "    and {more} more")?;
            }
        }
        Ok(())
    }
}
