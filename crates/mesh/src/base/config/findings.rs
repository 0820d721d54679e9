//! Parsers for configuration values that record errors instead of stopping at the first.

use std::fmt;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use super::database_url::of_the_process;
use super::{DatabaseUrl, without_secret};
use crate::base::secret_file;

/// The errors so far. Each parser returns a usable value, so that validation continues.
pub(super) struct Findings(pub(super) Vec<ConfigError>);

impl Findings {
    pub(super) fn add(&mut self, variable: &str, value: Option<&str>, problem: impl Into<String>) {
        self.0.push(ConfigError {
            variable: variable.to_owned(),
            // Any variable may have been given a URL with a secret.
            value: value.map(without_secret),
            problem: problem.into(),
        });
    }

    /// Parses a required database URL. Errors never quote it.
    pub(super) fn database(&mut self, variable: &str, value: Option<&str>) -> Option<DatabaseUrl> {
        match given(value).map(|text| DatabaseUrl::read(text, &of_the_process)) {
            Some(Ok(url)) => return Some(url),
            Some(Err(problem)) => self.add(variable, None, problem.to_string()),
            None => self.add(variable, None, "is required"),
        }
        None
    }

    /// Checks that a file, or the variable that stands for it, can be read.
    pub(super) fn file(&mut self, variable: &str, value: Option<&str>) -> Option<PathBuf> {
        let path = PathBuf::from(given(value)?);
        if let Err(error) = secret_file::read_file_or_variable(&path) {
            let shown = value.filter(|_| !secret_file::is_content(&path));
            self.add(variable, shown, format!("the file cannot be read: {error}"));
        }
        Some(path)
    }

    pub(super) fn parsed<T: FromStr>(&mut self, variable: &str, value: Option<&str>, expected: &str, default: T) -> T {
        let Some(given) = given(value) else { return default };
        given.parse().unwrap_or_else(|_| {
            self.add(variable, Some(given), expected);
            default
        })
    }

    pub(super) fn count(
        &mut self,
        variable: &str,
        value: Option<&str>,
        range: RangeInclusive<u32>,
        default: u32,
    ) -> u32 {
        let Some(given) = given(value) else { return default };
        match given.parse() {
            Ok(count) if range.contains(&count) => count,
            _ => {
                let problem = format!("expected a whole number from {} to {}", range.start(), range.end());
                self.add(variable, Some(given), problem);
                default
            }
        }
    }

    pub(super) fn seconds(
        &mut self,
        variable: &str,
        value: Option<&str>,
        range: RangeInclusive<u32>,
        default: Duration,
    ) -> Duration {
        // Every default fits a u32.
        let default = u32::try_from(default.as_secs()).unwrap_or(u32::MAX);
        Duration::from_secs(self.count(variable, value, range, default).into())
    }
}

/// An invalid variable or flag.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigError {
    /// The variable; its flag has the same name in lower case without the prefix.
    pub variable: String,
    /// The value, unless it is missing or may contain a secret.
    pub value: Option<String>,
    /// The reason why it is invalid.
    pub problem: String,
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.variable)?;
        if let Some(value) = &self.value {
            write!(f, "={value:?}")?;
        }
        write!(f, ": {}", self.problem)
    }
}

/// Treats an empty variable as unset.
pub(super) fn given(value: Option<&str>) -> Option<&str> {
    value.filter(|value| !value.is_empty())
}
