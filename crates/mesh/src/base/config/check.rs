//! Parses and validates the configuration, collecting all errors.

use std::fmt;
use std::str::FromStr;

use async_nats::ServerAddr;
use tracing_subscriber::EnvFilter;

use super::findings::{ConfigError, Findings, given};
use super::log_format::LogFormat;
use super::{
    Arguments, CONCURRENCY, CONCURRENCY_MAX, CONNECTIONS_RESERVED, Config, DATABASE_CONNECTIONS_MAX, DRAIN,
    DatabaseUrl, KV_CONCURRENCY, KvArguments, LISTEN, LOG_FILTER, NEWER_VERSION_WAIT, ProcessArguments, ProcessConfig,
    RelayMode, TelemetryConfig, may_hold_secret,
};
use crate::base::failpoints::Faults;

/// All errors in a configuration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct ConfigErrors(pub Vec<ConfigError>);

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the configuration cannot be used:")?;
        self.0.iter().try_for_each(|error| write!(f, "\n  {error}"))
    }
}

impl Arguments {
    /// Validates the configuration for `serve` and `relay`. `unknown` holds the errors already found in the environment.
    ///
    /// # Errors
    /// All errors found, including `unknown`.
    pub fn check(&self, unknown: Vec<ConfigError>) -> Result<Config, ConfigErrors> {
        let mut found = Findings(unknown);
        let database_url = found.database("MESH_DATABASE_URL", self.database_url.as_deref());
        // Read by `migrate` only, but a mistake in it is found now rather than at the next upgrade.
        self.migration_database_url
            .as_deref()
            .and_then(|given| found.database("MESH_MIGRATION_DATABASE_URL", Some(given)));
        let relay_database_url = self.relay_database_url.as_deref();
        let relay_database_url =
            relay_database_url.and_then(|given| found.database("MESH_RELAY_DATABASE_URL", Some(given)));
        let (database_connections_max, concurrency) = self.connections(&mut found);
        let process = self.process.read(&mut found, concurrency);
        let relay = found.parsed("MESH_RELAY", self.relay.as_deref(), "expected `inside` or `off`", RelayMode::Inside);
        let retention = self.retention.read(&mut found);
        match (database_url, process) {
            (Some(database_url), Some(process)) if found.0.is_empty() => {
                Ok(Config { database_url, relay_database_url, process, database_connections_max, relay, retention })
            }
            _ => Err(ConfigErrors(found.0)),
        }
    }

    /// Validates and returns the database URL for `migrate`.
    ///
    /// # Errors
    /// All errors found, including `unknown`.
    pub fn check_migration(&self, unknown: Vec<ConfigError>) -> Result<DatabaseUrl, ConfigErrors> {
        let mut found = Findings(unknown);
        let url = match self.migration_database_url.as_deref() {
            Some(given) => found.database("MESH_MIGRATION_DATABASE_URL", Some(given)),
            None => found.database("MESH_DATABASE_URL", self.database_url.as_deref()),
        };
        url.filter(|_| found.0.is_empty()).ok_or(ConfigErrors(found.0))
    }

    fn connections(&self, found: &mut Findings) -> (u32, u32) {
        let least = CONNECTIONS_RESERVED + 1;
        let pool = self.database_connections_max.as_deref();
        let pool = found.count("MESH_DATABASE_CONNECTIONS_MAX", pool, least..=1_000, DATABASE_CONNECTIONS_MAX);
        let most = pool.saturating_sub(CONNECTIONS_RESERVED).max(1);
        let concurrency = found.count("MESH_CONCURRENCY", self.concurrency.as_deref(), 1..=most, CONCURRENCY.min(most));
        (pool, concurrency)
    }
}

impl KvArguments {
    /// Validates the configuration. `unknown` holds the errors already found in the environment.
    ///
    /// # Errors
    /// All errors found, including `unknown`.
    pub fn check(&self, unknown: Vec<ConfigError>) -> Result<ProcessConfig, ConfigErrors> {
        let mut found = Findings(unknown);
        let concurrency = self.concurrency.as_deref();
        let concurrency = found.count("MESH_CONCURRENCY", concurrency, 1..=CONCURRENCY_MAX, KV_CONCURRENCY);
        let config = self.process.read(&mut found, concurrency);
        config.filter(|_| found.0.is_empty()).ok_or(ConfigErrors(found.0))
    }
}

impl ProcessArguments {
    /// Returns `None` only if an error was recorded in `found`.
    fn read(&self, found: &mut Findings, concurrency: u32) -> Option<ProcessConfig> {
        let nats_url = self.nats_url(found);
        let nats_creds = found.file("MESH_NATS_CREDS", self.nats_creds.as_deref());
        let nats_tls = self.nats_tls.read(found);
        let listen = found.parsed("MESH_LISTEN", self.listen.as_deref(), "expected address:port", LISTEN);
        let drain = found.seconds("MESH_DRAIN_SECONDS", self.drain_seconds.as_deref(), 1..=3_600, DRAIN);
        let newer = self.newer_version_wait_seconds.as_deref();
        let newer_version_wait =
            found.seconds("MESH_NEWER_VERSION_WAIT_SECONDS", newer, 0..=86_400, NEWER_VERSION_WAIT);
        let telemetry = self.telemetry(found);
        let faults = self.faults(found);
        Some(ProcessConfig {
            nats_url: nats_url?,
            nats_creds,
            nats_tls,
            listen,
            drain,
            concurrency,
            newer_version_wait,
            telemetry,
            faults,
        })
    }

    fn nats_url(&self, found: &mut Findings) -> Option<String> {
        let Some(given) = given(self.nats_url.as_deref()) else {
            found.add("MESH_NATS_URL", None, "is required");
            return None;
        };
        let servers: Result<Vec<ServerAddr>, _> = given.split(',').map(|server| server.trim().parse()).collect();
        let problem = match servers {
            _ if may_hold_secret(given) => {
                "must not contain a user, a password or a token; MESH_NATS_CREDS names a file that does"
            }
            Ok(_) => match protocol::nats::Api::of_servers(given) {
                Ok(_) => return Some(given.to_owned()),
                Err(problem) => problem,
            },
            Err(_) => "expected nats://host:port, several separated by commas",
        };
        // The value is omitted, because it may contain a secret.
        found.add("MESH_NATS_URL", None, problem);
        None
    }

    fn telemetry(&self, found: &mut Findings) -> TelemetryConfig {
        let filter = given(self.log.as_deref()).unwrap_or(LOG_FILTER);
        if let Err(error) = EnvFilter::try_new(filter) {
            found.add("MESH_LOG", Some(filter), format!("expected level or target=level: {error}"));
        }
        let format = self.log_format.as_deref();
        let format = found.parsed("MESH_LOG_FORMAT", format, "expected `text` or `json`", LogFormat::Text);
        let otlp_endpoint = given(self.otlp_endpoint.as_deref());
        if let Some(endpoint) = otlp_endpoint.filter(|endpoint| !is_plain_http(endpoint)) {
            let problem = "expected http://host:port of a collector near the service; TLS is not supported";
            found.add("MESH_OTLP_ENDPOINT", Some(endpoint), problem);
        }
        TelemetryConfig { filter: filter.to_owned(), format, otlp_endpoint: otlp_endpoint.map(ToOwned::to_owned) }
    }

    #[cfg(feature = "failpoints")]
    fn faults(&self, found: &mut Findings) -> Faults {
        let given = given(self.failpoint.as_deref()).unwrap_or_default();
        given.parse().unwrap_or_else(|error: crate::base::failpoints::FaultError| {
            found.add("MESH_FAILPOINT", Some(given), error.to_string());
            Faults::default()
        })
    }

    #[cfg(not(feature = "failpoints"))]
    #[expect(clippy::unused_self, reason = "the same call in builds with fail-points")]
    fn faults(&self, _found: &mut Findings) -> Faults {
        Faults::default()
    }
}

pub(crate) fn is_plain_http(endpoint: &str) -> bool {
    let host = endpoint.strip_prefix("http://").map(|rest| rest.split('/').next().unwrap_or_default());
    host.is_some_and(|host| !host.is_empty()) && endpoint.parse::<axum::http::Uri>().is_ok()
}

impl FromStr for RelayMode {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "inside" => Ok(Self::Inside),
            "off" => Ok(Self::Off),
            _ => Err(()),
        }
    }
}
