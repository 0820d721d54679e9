//! A whole service without a database inside the process of a test.

use std::net::SocketAddr;
use std::time::Duration;

use crate::base::config::ProcessConfig;
use crate::base::lifecycle::Lifecycle;
use crate::runtime::kv_service::KvService;
use crate::runtime::startup::{self, Process, Role};

/// A running service without a database. No signals, no logs of its own.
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
    /// What would end the process at its start.
    pub async fn start(service: KvService, config: ProcessConfig) -> anyhow::Result<Self> {
        let process = Process::new(&service, Role::Serve);
        let (address, _) = startup::start(service, &config, &process).await?;
        Ok(Self { lifecycle: process.lifecycle, address, drain: config.drain })
    }

    /// Looks at what `service` needs, as `<service> check` does.
    ///
    /// # Errors
    /// What keeps it from running.
    pub async fn check(service: &KvService, config: &ProcessConfig) -> anyhow::Result<()> {
        startup::check(service, config).await
    }

    /// Where HTTP is served.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Drains, as after SIGTERM.
    ///
    /// # Errors
    /// When something had to be cut off.
    pub async fn stop(self) -> anyhow::Result<()> {
        self.lifecycle.drain(self.drain).await?;
        Ok(())
    }
}
