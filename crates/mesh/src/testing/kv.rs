//! A whole service without a database inside the process of a test.

use std::net::SocketAddr;
use std::time::Duration;

use crate::base::config::ProcessConfig;
use crate::base::lifecycle::Lifecycle;
use crate::runtime::kv_service::KvService;
use crate::runtime::startup::{self, Process, Role};

/// A service without a database, running inside the test's process. It installs no signal handlers and no logging.
#[derive(Debug)]
pub struct RunningKv {
    lifecycle: Lifecycle,
    address: SocketAddr,
    drain: Duration,
}

impl RunningKv {
    /// Starts `service` as its process would, against the real server that `config` names. Use port 0.
    ///
    /// # Errors
    /// Any error that would make the process fail at start-up.
    pub async fn start(service: KvService, config: ProcessConfig) -> anyhow::Result<Self> {
        let process = Process::new(&service, Role::Serve);
        let (address, _) = startup::start(service, &config, &process).await?;
        Ok(Self { lifecycle: process.lifecycle, address, drain: config.drain })
    }

    /// Checks the dependencies of `service`, as `<service> check` does.
    ///
    /// # Errors
    /// The reason why the service cannot run.
    pub async fn check(service: &KvService, config: &ProcessConfig) -> anyhow::Result<()> {
        startup::check(service, config).await
    }

    /// The address of the HTTP server.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Drains, as after SIGTERM.
    ///
    /// # Errors
    /// When in-flight work had to be interrupted.
    pub async fn stop(self) -> anyhow::Result<()> {
        self.lifecycle.drain(self.drain).await?;
        Ok(())
    }
}
