//! The observer's flags and variables.

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use axum::http::HeaderName;
use clap::Args;
use ipnet::IpNet;

use crate::prefix::PathPrefix;

const DEFAULT_RETENTION: &str = "14d";

/// How the observer runs.
#[derive(Clone, Args)]
#[command(after_help = include_str!("help.txt"))]
#[non_exhaustive]
pub struct Config {
    /// The address to serve on. Any but a loopback address needs tokens or a trusted proxy
    #[arg(long, env = "OBSERVER_LISTEN", value_name = "ADDRESS", default_value = "127.0.0.1:8080")]
    pub listen: SocketAddr,
    /// The path under which a proxy publishes the observer, such as /observer
    #[arg(long, env = "OBSERVER_PATH_PREFIX", value_name = "PATH", default_value = "/")]
    pub path_prefix: PathPrefix,
    /// The observer's own PostgreSQL database; its tables are created and migrated at start
    #[arg(long, env = "OBSERVER_DATABASE_URL", hide_env_values = true, value_name = "URL")]
    pub database_url: String,
    /// How long a flow is kept after its last event. Open flows are kept until they end
    #[arg(long, env = "OBSERVER_RETENTION", value_name = "DURATION", default_value = DEFAULT_RETENTION)]
    #[arg(value_parser = humantime::parse_duration)]
    pub retention: Duration,
    /// Empty the database and read the stream again from its first message
    #[arg(long)]
    pub rebuild: bool,
    /// Authentication and authorization.
    #[command(flatten)]
    pub access: AccessConfig,
}

/// Authentication and authorization.
#[derive(Clone, Default, Args)]
#[command(next_help_heading = "Access")]
#[non_exhaustive]
pub struct AccessConfig {
    /// Bearer tokens that may look, with personal fields masked; separated by commas
    #[arg(long, env = "OBSERVER_VIEWER_TOKENS", hide_env_values = true, value_name = "TOKENS", value_delimiter = ',')]
    pub viewer_tokens: Vec<String>,
    /// Bearer tokens that may also see personal fields, redrive, discard, publish events and correct saga states; separated by commas
    #[arg(
        long,
        env = "OBSERVER_OPERATOR_TOKENS",
        hide_env_values = true,
        value_name = "TOKENS",
        value_delimiter = ','
    )]
    pub operator_tokens: Vec<String>,
    /// The header in which an authenticating proxy names the user, such as X-Forwarded-User
    #[arg(long, env = "OBSERVER_PROXY_USER_HEADER", value_name = "NAME", requires = "trusted_proxies")]
    pub proxy_user_header: Option<HeaderName>,
    /// The networks that this proxy connects from, such as 10.0.3.0/24; separated by commas
    #[arg(long, env = "OBSERVER_TRUSTED_PROXIES", value_name = "CIDRS", value_delimiter = ',')]
    #[arg(requires = "proxy_user_header")]
    pub trusted_proxies: Vec<IpNet>,
    /// The proxy's users who are operators; separated by commas. All others are viewers
    #[arg(long, env = "OBSERVER_OPERATORS", value_name = "NAMES", value_delimiter = ',')]
    #[arg(requires = "proxy_user_header")]
    pub operators: Vec<String>,
    /// The host names that the observer is reached by, besides localhost, with the port if the address has one; separated by commas. They need tokens or a trusted proxy
    #[arg(long, env = "OBSERVER_ALLOWED_HOSTS", value_name = "NAMES", value_delimiter = ',')]
    pub allowed_hosts: Vec<String>,
}

impl Config {
    /// The defaults, without authentication.
    pub fn new(listen: SocketAddr, database_url: String) -> Self {
        let retention = humantime::parse_duration(DEFAULT_RETENTION).unwrap_or(Duration::MAX);
        Self {
            listen,
            path_prefix: PathPrefix::default(),
            database_url,
            retention,
            rebuild: false,
            access: AccessConfig::default(),
        }
    }
}

/// Leaves out the secrets.
impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config").field("listen", &self.listen).field("access", &self.access).finish_non_exhaustive()
    }
}

impl fmt::Debug for AccessConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AccessConfig").field("allowed_hosts", &self.allowed_hosts).finish_non_exhaustive()
    }
}
