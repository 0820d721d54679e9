//! A service's configuration. Every flag is also an environment variable with the prefix `MESH_`.
//!
//! [`Arguments`] holds the raw text and [`Config`] the validated values. Validation reports all errors at once, before a
//! socket is bound or a connection is opened.
//!
//! The reconciliation interval is from 10 to 86400 seconds. Retentions are from 1 to 3650 days, and the redrive horizon may be 0. A
//! service refuses too short an inbox retention, since a forgotten event could take effect twice. If you raise the stream's `max_age`
//! later, the inbox is kept longer than configured, and `janitor_failures_total{reason="retention"}` counts.
//!
//! A service without a database rejects the database, retention and relay variables, and takes a concurrency of at most 1000.
//! `MESH_LISTEN` takes IPv6 in brackets, and `[::]:8080` includes IPv4. Credential, certificate and key files are UTF-8 without
//! a byte order mark, and may have CRLF line ends.

mod address;
mod check;
mod database_url;
mod environment;
mod findings;
pub(crate) mod log_format;
mod nats_tls;
mod retention;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use super::failpoints::Faults;
use log_format::LogFormat;

pub(crate) use address::{may_hold_secret, usage_without_secret, without_secret};
pub use check::ConfigErrors;
pub(crate) use check::is_plain_http;
pub use database_url::DatabaseUrl;
pub(crate) use database_url::IDLE_IN_TRANSACTION;
pub use environment::{unknown_settings, unknown_variables};
pub use findings::ConfigError;
pub use nats_tls::{NatsTls, NatsTlsArguments};
pub use retention::{Retention, RetentionArguments};

/// The flags and variables of a service with a database, unchecked.
#[derive(Clone, Default, clap::Args)]
pub struct Arguments {
    /// PostgreSQL database of this service, as postgres://user:password@host:port/name
    #[arg(long, env = "MESH_DATABASE_URL", hide_env_values = true, value_name = "URL", global = true)]
    pub database_url: Option<String>,

    /// Database URL for `migrate`, when another role owns the tables or the database is behind a pooler
    /// [default: the database URL]
    #[arg(long, env = "MESH_MIGRATION_DATABASE_URL", hide_env_values = true, value_name = "URL", global = true)]
    pub migration_database_url: Option<String>,

    /// Database URL for the relay, when the database is behind a pooler: the relay needs session settings, which poolers drop
    /// [default: the database URL]
    #[arg(long, env = "MESH_RELAY_DATABASE_URL", hide_env_values = true, value_name = "URL", global = true)]
    pub relay_database_url: Option<String>,

    /// The settings common to every process.
    #[command(flatten)]
    pub process: ProcessArguments,

    /// Maximum database connections for requests and handlers; the runtime opens up to five more [default: 16]
    #[arg(long, env = "MESH_DATABASE_CONNECTIONS_MAX", value_name = "COUNT", global = true)]
    pub database_connections_max: Option<String>,

    /// Maximum events handled concurrently; at least two connections must remain for requests
    /// [default: the connections less two, 16 at most]
    #[arg(long, env = "MESH_CONCURRENCY", value_name = "COUNT", global = true)]
    pub concurrency: Option<String>,

    /// `inside` publishes committed events from this process, `off` leaves that to `relay` processes [default: inside]
    #[arg(long, env = "MESH_RELAY", value_name = "WHERE", global = true)]
    pub relay: Option<String>,

    /// The retention periods.
    #[command(flatten)]
    pub retention: RetentionArguments,
}

/// The flags and variables of a service without a database, unchecked.
#[derive(Clone, Default, clap::Args)]
pub struct KvArguments {
    /// The settings common to every process.
    #[command(flatten)]
    pub process: ProcessArguments,

    /// Maximum events handled concurrently [default: 64]
    #[arg(long, env = "MESH_CONCURRENCY", value_name = "COUNT", global = true)]
    pub concurrency: Option<String>,
}

/// The flags and variables of every process, unchecked.
#[derive(Clone, Default, clap::Args)]
pub struct ProcessArguments {
    /// NATS servers, separated by commas, as nats://host:port, without a user (use the credentials file); ?domain=NAME
    /// selects a JetStream domain
    #[arg(long, env = "MESH_NATS_URL", hide_env_values = true, value_name = "URLS", global = true)]
    pub nats_url: Option<String>,

    /// NATS credentials: a .creds file, an nkey seed, or JSON with a user and password or a token; reread at every connect
    #[arg(long, env = "MESH_NATS_CREDS", value_name = "FILE", global = true)]
    pub nats_creds: Option<String>,

    /// The TLS settings for NATS.
    #[command(flatten)]
    pub nats_tls: NatsTlsArguments,

    /// Address of the HTTP interface [default: 0.0.0.0:8080]
    #[arg(long, env = "MESH_LISTEN", value_name = "ADDRESS", global = true)]
    pub listen: Option<String>,

    /// Time for in-flight work to finish after SIGTERM before the process exits anyway, in seconds [default: 20]
    #[arg(long, env = "MESH_DRAIN_SECONDS", value_name = "SECONDS", global = true)]
    pub drain_seconds: Option<String>,

    /// How long an event of a version unknown to this build is retried before it is parked, in seconds [default: 600]
    #[arg(long, env = "MESH_NEWER_VERSION_WAIT_SECONDS", value_name = "SECONDS", global = true)]
    pub newer_version_wait_seconds: Option<String>,

    /// Log filter, as level or target=level, separated by commas [default: info,async_nats=warn]
    #[arg(long, env = "MESH_LOG", value_name = "FILTER", global = true)]
    pub log: Option<String>,

    /// Log format: `text` or `json` [default: text]
    #[arg(long, env = "MESH_LOG_FORMAT", value_name = "FORMAT", global = true)]
    pub log_format: Option<String>,

    /// Collector that receives traces over OTLP/HTTP, as http://host:4318 [default: OTEL_EXPORTER_OTLP_ENDPOINT, else none]
    #[arg(long, env = "MESH_OTLP_ENDPOINT", hide_env_values = true, value_name = "URL", global = true)]
    pub otlp_endpoint: Option<String>,

    /// Fault to inject, as point=hit:action; see the list of points in the documentation
    #[cfg(feature = "failpoints")]
    #[arg(long, env = "MESH_FAILPOINT", value_name = "FAULTS", global = true)]
    pub failpoint: Option<String>,
}

/// The checked configuration of a running service with a database.
#[derive(Debug, Clone)]
pub struct Config {
    /// Database of the service.
    pub database_url: DatabaseUrl,
    /// The relay's URL for the same database, if it differs.
    pub relay_database_url: Option<DatabaseUrl>,
    /// The settings common to every process.
    pub process: ProcessConfig,
    /// The maximum number of database connections for requests and handlers.
    pub database_connections_max: u32,
    /// Whether this process publishes committed events.
    pub relay: RelayMode,
    /// The retention periods.
    pub retention: Retention,
}

/// The checked settings common to every process. A service without a database has no others.
#[derive(Debug, Clone)]
pub struct ProcessConfig {
    /// NATS servers, separated by commas.
    pub nats_url: String,
    /// The file with the NATS credentials.
    pub nats_creds: Option<PathBuf>,
    /// The TLS files for NATS.
    pub nats_tls: NatsTls,
    /// Address of the HTTP interface.
    pub listen: SocketAddr,
    /// How long work in flight may take after the first signal.
    pub drain: Duration,
    /// The maximum number of events handled concurrently.
    pub concurrency: u32,
    /// How long an event of a newer version is retried before it is parked.
    pub newer_version_wait: Duration,
    /// The log and trace settings.
    pub telemetry: TelemetryConfig,
    /// Faults to inject; a build without fail-points knows none.
    pub(crate) faults: Faults,
}

/// The log and trace settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TelemetryConfig {
    /// In the syntax of `tracing_subscriber::EnvFilter`.
    pub filter: String,
    /// Text or JSON.
    pub format: LogFormat,
    /// Base address of an OTLP/HTTP collector.
    pub otlp_endpoint: Option<String>,
}

/// Which process publishes committed events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RelayMode {
    /// From the service's own process.
    Inside,
    /// From separate `relay` processes.
    Off,
}

const LISTEN: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::UNSPECIFIED), 8080);
const DRAIN: Duration = Duration::from_secs(20);
const DATABASE_CONNECTIONS_MAX: u32 = 16;
const CONCURRENCY: u32 = 16;
/// The default without a database. Concurrent deliveries share disk writes, so more of them cost little.
const KV_CONCURRENCY: u32 = 64;
/// The limit without a database, where no pool size bounds the concurrency.
const CONCURRENCY_MAX: u32 = 1_000;
/// Connections that event handlers never take, so that requests are served under any backlog.
pub(crate) const CONNECTIONS_RESERVED: u32 = 2;
const NEWER_VERSION_WAIT: Duration = Duration::from_secs(600);
/// At level info the NATS client repeats what this crate already logs.
const LOG_FILTER: &str = "info,async_nats=warn";

impl Config {
    /// Creates the default configuration with the two required URLs, for programs that embed a service.
    #[must_use]
    pub fn new(database_url: DatabaseUrl, nats_url: String) -> Self {
        let mut process = ProcessConfig::new(nats_url);
        process.concurrency = DATABASE_CONNECTIONS_MAX - CONNECTIONS_RESERVED;
        Self {
            database_url,
            relay_database_url: None,
            process,
            database_connections_max: DATABASE_CONNECTIONS_MAX,
            relay: RelayMode::Inside,
            retention: Retention::default(),
        }
    }
}

impl ProcessConfig {
    /// Creates the default configuration with the required NATS URL, for programs that embed a service.
    #[must_use]
    pub fn new(nats_url: String) -> Self {
        Self {
            nats_url,
            nats_creds: None,
            nats_tls: NatsTls::default(),
            listen: LISTEN,
            drain: DRAIN,
            concurrency: KV_CONCURRENCY,
            newer_version_wait: NEWER_VERSION_WAIT,
            telemetry: TelemetryConfig::default(),
            faults: Faults::default(),
        }
    }
}

impl Default for TelemetryConfig {
    fn default() -> Self {
        Self { filter: LOG_FILTER.to_owned(), format: LogFormat::Text, otlp_endpoint: None }
    }
}

#[cfg(test)]
mod tests;
