//! The service's own environment variables, in addition to the runtime's `MESH_` variables.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use sagamesh::config::{ConfigError, unknown_settings};

const PREFIX: &str = "NOTIFICATIONS_";
const SMTP_URL: &str = "NOTIFICATIONS_SMTP_URL";
const FILE_DIR: &str = "NOTIFICATIONS_FILE_DIR";
const FROM: &str = "NOTIFICATIONS_FROM";
const CUSTOMER_DOMAIN: &str = "NOTIFICATIONS_CUSTOMER_DOMAIN";
const SMTP_TIMEOUT: &str = "NOTIFICATIONS_SMTP_TIMEOUT_SECONDS";
const SMTP_DATA_TIMEOUT: &str = "NOTIFICATIONS_SMTP_DATA_TIMEOUT_SECONDS";
const ALL: [&str; 6] = [SMTP_URL, FILE_DIR, FROM, CUSTOMER_DOMAIN, SMTP_TIMEOUT, SMTP_DATA_TIMEOUT];

/// The default timeout for each step of an SMTP session.
const SMTP_TIMEOUT_DEFAULT: Duration = Duration::from_secs(20);
const SMTP_TIMEOUT_SECONDS_MAX: u64 = 300;
/// The default timeout for the server to accept a transmitted mail, from RFC 5321 (4.5.3.2.6). A client that gives up sooner
/// resends mail that the server was about to accept.
const SMTP_DATA_TIMEOUT_DEFAULT: Duration = Duration::from_secs(600);
const SMTP_DATA_TIMEOUT_SECONDS_MAX: u64 = 1800;

/// The validated settings.
#[derive(Clone, PartialEq, Eq)]
pub struct Settings {
    /// The destination of mails.
    pub transport: Transport,
    /// The sender, as `Name <address>` or a bare address.
    pub from: String,
    /// Events carry no email address, so mail goes to `<customer id>@<this domain>`, and the shop's mail server resolves the
    /// real address.
    pub customer_domain: String,
    /// The timeout for each step of an SMTP session.
    pub smtp_timeout: Duration,
    /// The timeout for the server to accept or refuse a mail after its content is transmitted.
    pub smtp_data_timeout: Duration,
}

/// The destination of mails.
#[derive(Clone, PartialEq, Eq)]
pub enum Transport {
    /// An SMTP server, as `smtp://user:password@host:port` or `smtps://..`; `?tls=` and `?ca=` configure TLS.
    Smtp(String),
    /// A directory, with one file per event. For local runs.
    Files(PathBuf),
}

/// A missing or invalid setting.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    /// Exactly one of the SMTP URL and the directory must be set.
    #[error("set one of {SMTP_URL} and {FILE_DIR}")]
    Transport,
    /// A required variable is not set.
    #[error("{0} is required")]
    Missing(&'static str),
    /// A variable has an invalid value. The message omits the value where it may contain a password.
    #[error("{variable} cannot be used: {problem}")]
    Unusable {
        /// The variable.
        variable: &'static str,
        /// The reason that the value is invalid.
        problem: String,
    },
    /// An unknown variable, almost always a typo.
    #[error("{0}")]
    Unknown(ConfigError),
}

impl fmt::Debug for Settings {
    /// Omits the transport's URL, which may contain a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settings")
            .field("from", &self.from)
            .field("customer_domain", &self.customer_domain)
            .field("smtp_timeout", &self.smtp_timeout)
            .field("smtp_data_timeout", &self.smtp_data_timeout)
            .finish_non_exhaustive()
    }
}

impl Settings {
    /// Reads the environment of the process.
    ///
    /// # Errors
    /// When a variable is missing, invalid or unknown.
    pub fn from_environment() -> Result<Self, SettingsError> {
        let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
        Self::from_variables(std::env::vars_os().map(|(name, value)| (text(name), text(value))))
    }

    fn from_variables(variables: impl IntoIterator<Item = (String, String)>) -> Result<Self, SettingsError> {
        let ours: Vec<_> = variables.into_iter().filter(|(name, _)| name.starts_with(PREFIX)).collect();
        if let Some(unknown) = unknown_settings(PREFIX, &ALL, ours.iter().map(|(name, _)| name.clone())).pop() {
            return Err(SettingsError::Unknown(unknown));
        }
        let given = |wanted: &str| {
            let found = ours.iter().find(|(name, value)| name == wanted && !value.is_empty());
            found.map(|(_, value)| value.clone())
        };
        let required = |wanted: &'static str| given(wanted).ok_or(SettingsError::Missing(wanted));
        let transport = match (given(SMTP_URL), given(FILE_DIR)) {
            (Some(url), None) => Transport::Smtp(url),
            (None, Some(directory)) => Transport::Files(directory.into()),
            _ => return Err(SettingsError::Transport),
        };
        let limit = |variable: &'static str, default: Duration, max: u64| {
            given(variable).map_or(Ok(default), |text| seconds(variable, &text, max))
        };
        Ok(Self {
            transport,
            from: required(FROM)?,
            customer_domain: required(CUSTOMER_DOMAIN)?,
            smtp_timeout: limit(SMTP_TIMEOUT, SMTP_TIMEOUT_DEFAULT, SMTP_TIMEOUT_SECONDS_MAX)?,
            smtp_data_timeout: limit(SMTP_DATA_TIMEOUT, SMTP_DATA_TIMEOUT_DEFAULT, SMTP_DATA_TIMEOUT_SECONDS_MAX)?,
        })
    }
}

fn seconds(variable: &'static str, text: &str, max: u64) -> Result<Duration, SettingsError> {
    let seconds = text.parse().ok().filter(|seconds| (1..=max).contains(seconds));
    let problem = format!("{text:?} is not a number of seconds from 1 to {max}");
    seconds.map(Duration::from_secs).ok_or(SettingsError::Unusable { variable, problem })
}

impl SettingsError {
    pub(crate) fn from_address(problem: impl fmt::Display) -> Self {
        Self::Unusable { variable: FROM, problem: problem.to_string() }
    }

    pub(crate) fn customer_domain(problem: impl fmt::Display) -> Self {
        Self::Unusable { variable: CUSTOMER_DOMAIN, problem: problem.to_string() }
    }

    pub(crate) fn smtp_url(problem: impl fmt::Display) -> Self {
        Self::Unusable { variable: SMTP_URL, problem: problem.to_string() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COMPLETE: [(&str, &str); 3] =
        [(SMTP_URL, "smtp://shop:hunter2@mail:25"), (FROM, "Shop <shop@shop.example>"), (CUSTOMER_DOMAIN, "c.example")];

    fn settings(variables: &[(&str, &str)]) -> Result<Settings, SettingsError> {
        Settings::from_variables(variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())))
    }

    #[test]
    fn three_variables_are_enough_and_no_password_prints() {
        let complete = settings(&COMPLETE).unwrap();
        assert_eq!(complete.smtp_timeout, Duration::from_secs(20));
        assert_eq!(complete.smtp_data_timeout, Duration::from_secs(600));
        assert!(!format!("{complete:?}").contains("hunter2"));
    }

    #[test]
    fn missing_invalid_and_unknown_variables_are_named() {
        let with = |more: &[(&'static str, &'static str)]| settings(&[&COMPLETE[..], more].concat());
        assert_eq!(settings(&COMPLETE[1..]), Err(SettingsError::Transport));
        assert_eq!(with(&[(FILE_DIR, "mails")]), Err(SettingsError::Transport), "one of the two");
        assert_eq!(settings(&COMPLETE[..2]), Err(SettingsError::Missing(CUSTOMER_DOMAIN)));
        for (variable, too_many) in [(SMTP_TIMEOUT, "301"), (SMTP_DATA_TIMEOUT, "1801")] {
            for text in ["0", too_many, "x"] {
                let error = with(&[(variable, text)]).unwrap_err().to_string();
                assert!(error.contains(variable) && error.contains(text), "{error}");
            }
        }
        let misspelt = FROM.replace("FROM", "FORM");
        let unknown = settings(&[(&misspelt, "x")]).unwrap_err().to_string();
        assert_eq!(unknown, format!("{misspelt}: unknown variable; did you mean {FROM}?"));
        let injected =
            ["NOTIFICATIONS_SERVICE_HOST", "NOTIFICATIONS_PORT_8080_TCP_ADDR"].map(|name| (name, "10.0.0.7"));
        assert!(with(&injected).is_ok(), "Kubernetes injects these for a Service of the same name");
    }
}
