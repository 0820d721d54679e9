//! The service's own environment variables, in addition to the runtime's `MESH_` variables.

use std::time::Duration;

use sagamesh::config::{ConfigError, unknown_settings};

const PREFIX: &str = "ORDERS_";
/// The variable that sets how long a flow may stay open.
const FLOW_DEADLINE: &str = "ORDERS_FLOW_DEADLINE_SECONDS";
/// The default deadline of a flow. It keeps running while NATS or a service is unavailable, so it is long enough that an outage
/// of a few minutes does not cancel every pending order.
const FLOW_DEADLINE_DEFAULT: Duration = Duration::from_secs(60 * 60);
/// Longest deadline: a week.
const FLOW_DEADLINE_SECONDS_MAX: u64 = 7 * 24 * 60 * 60;

/// The validated settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    /// How long an order may stay pending before it is cancelled.
    pub flow_deadline: Duration,
}

/// An invalid setting.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    /// The deadline is not a number, or is out of range.
    #[error("{FLOW_DEADLINE} is {0:?}: it must be a number of seconds from 1 to {FLOW_DEADLINE_SECONDS_MAX}")]
    FlowDeadline(String),
    /// An unknown variable, almost always a typo.
    #[error("{0}")]
    Unknown(ConfigError),
}

impl Default for Settings {
    fn default() -> Self {
        Self { flow_deadline: FLOW_DEADLINE_DEFAULT }
    }
}

impl Settings {
    /// Reads the environment of the process.
    ///
    /// # Errors
    /// When a variable is invalid or unknown.
    pub fn from_environment() -> Result<Self, SettingsError> {
        let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
        Self::from_variables(std::env::vars_os().map(|(name, value)| (text(name), text(value))))
    }

    fn from_variables(variables: impl IntoIterator<Item = (String, String)>) -> Result<Self, SettingsError> {
        let ours: Vec<_> = variables.into_iter().filter(|(name, _)| name.starts_with(PREFIX)).collect();
        if let Some(unknown) =
            unknown_settings(PREFIX, &[FLOW_DEADLINE], ours.iter().map(|(name, _)| name.clone())).pop()
        {
            return Err(SettingsError::Unknown(unknown));
        }
        let deadline = ours.iter().find(|(name, _)| name == FLOW_DEADLINE);
        Self::from_text(deadline.map(|(_, value)| value.as_str()))
    }

    fn from_text(flow_deadline: Option<&str>) -> Result<Self, SettingsError> {
        let Some(text) = flow_deadline else { return Ok(Self::default()) };
        let seconds = text.parse().ok().filter(|seconds| (1..=FLOW_DEADLINE_SECONDS_MAX).contains(seconds));
        let seconds = seconds.ok_or_else(|| SettingsError::FlowDeadline(text.to_owned()))?;
        Ok(Self { flow_deadline: Duration::from_secs(seconds) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_deadline_is_a_bounded_number_of_seconds() {
        assert_eq!(Settings::from_text(None).unwrap().flow_deadline, Duration::from_secs(3_600));
        assert_eq!(Settings::from_text(Some("5")).unwrap().flow_deadline, Duration::from_secs(5));
        for text in ["", "0", "-1", "1.5", "60s", "604801", "99999999999999999999"] {
            let error = Settings::from_text(Some(text)).unwrap_err().to_string();
            assert!(error.contains("ORDERS_FLOW_DEADLINE_SECONDS") && error.contains(text), "{error}");
        }
    }

    /// Two documentation pages state the default, and the shop's Helm chart sets it.
    #[test]
    fn the_docs_and_the_chart_state_the_default() {
        let seconds = Settings::default().flow_deadline.as_secs();
        let page = include_str!("service.md");
        let row = page.lines().find(|line| line.starts_with("| `ORDERS_FLOW_DEADLINE_SECONDS` |")).unwrap();
        assert!(row.ends_with(&format!("| {seconds} |")), "{row}");
        let page = include_str!("../../../docs/configuration.md");
        assert!(page.contains(&format!("604800 seconds, {seconds} when it is not set")), "{seconds}");
        let values = include_str!("../../../helm/shop/values.yaml");
        let set = values.lines().skip_while(|line| !line.contains(FLOW_DEADLINE)).nth(1).unwrap();
        assert_eq!(set.trim(), format!("value: \"{seconds}\""));
    }

    #[test]
    fn a_misspelt_variable_is_reported_and_kubernetes_ones_are_ignored() {
        let with = |name: &str| Settings::from_variables([(name.to_owned(), "600".to_owned())]);
        assert_eq!(with(FLOW_DEADLINE).unwrap().flow_deadline, Duration::from_secs(600));
        let error = with("ORDERS_FLOW_DEADLINE_SECS").unwrap_err().to_string();
        assert_eq!(error, "ORDERS_FLOW_DEADLINE_SECS: unknown variable; did you mean ORDERS_FLOW_DEADLINE_SECONDS?");
        assert!(with("ORDERS_SERVICE_HOST").is_ok() && with("MESH_LISTEN").is_ok());
    }
}
