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
    /// A check that has examined nothing yet.
    #[must_use]
    pub fn new(name: &'static str) -> Check {
        Check::of(name, 0, [])
    }

    /// A check that is complete.
    pub fn of(name: &'static str, items: usize, violations: impl IntoIterator<Item = String>) -> Check {
        Check { name, items, violations: violations.into_iter().collect() }
    }

    /// Counts one examined item.
    pub fn item(&mut self) {
        self.items += 1;
    }

    /// Notes a violation unless `holds`.
    pub fn ensure(&mut self, holds: bool, violation: impl FnOnce() -> String) {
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

    /// Whether it examined something and found no violation.
    #[must_use]
    pub fn is_clean(&self) -> bool {
        self.violations().is_empty()
    }
}

/// All checks of one run.
#[derive(Debug, Clone)]
pub struct Report {
    checks: Vec<Check>,
}

impl Report {
    /// A report of these checks.
    #[must_use]
    pub fn new(checks: Vec<Check>) -> Report {
        Report { checks }
    }

    /// Adds the checks that only one suite makes.
    pub fn extend(&mut self, checks: Vec<Check>) {
        self.checks.extend(checks);
    }

    /// The result of each check.
    #[must_use]
    pub fn checks(&self) -> &[Check] {
        &self.checks
    }

    /// Whether every check examined something and found no violation.
    #[must_use]
    pub fn is_clean(&self) -> bool {
        self.checks.iter().all(Check::is_clean)
    }

    /// The names of the checks that failed.
    #[must_use]
    pub fn broken(&self) -> Vec<&'static str> {
        self.checks.iter().filter(|check| !check.is_clean()).map(Check::name).collect()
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
