//! Starts and restarts a nats-server.

pub(super) mod config;

use std::fs;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde_json::{Map, Value};
use tokio::time::Instant;

use super::keys::Identity;
use super::monitor;
use super::routes::Routes;
use crate::disk::SmallDisk;
use crate::error::{Error, Result};
use crate::install::NatsServerProgram;
use crate::port::Port;
use crate::process::{ChildProcess, Program};
use crate::scratch::Home;
use crate::tls::TlsFiles;
use crate::wait;

/// How long a server may take until JetStream answers, recovery included.
const READY_LIMIT: Duration = Duration::from_secs(60);
/// How long a restart is retried while another process holds the port.
const RETRY_LIMIT: Duration = Duration::from_secs(60);
/// How many ports the first start tries.
const PORTS_MAX: usize = 5;
/// The directory of the streams.
const STORE: &str = "jetstream";

/// Everything that is needed to start the server.
#[derive(Debug)]
pub(super) struct Launcher {
    pub(super) name: String,
    pub(super) program: NatsServerProgram,
    pub(super) port: Port,
    pub(super) monitor_port: Port,
    /// For a member of a cluster: its own port for the others, and all of them.
    pub(super) routes: Option<Routes>,
    pub(super) identities: Vec<Identity>,
    pub(super) default_sync: bool,
    pub(super) tls: Option<TlsFiles>,
    /// Configuration fields that override the generated ones.
    pub(super) settings: Mutex<Map<String, Value>>,
    pub(super) disk: Option<SmallDisk>,
    /// The address that a cluster node advertises to clients.
    pub(super) advertised: Option<String>,
    pub(super) home: Home,
}

impl Launcher {
    /// The store directory, as the server sees it.
    pub(super) fn store(&self) -> PathBuf {
        self.disk.as_ref().map_or(self.home.path(), SmallDisk::directory).join(STORE)
    }

    /// The store directory, as other processes see it.
    pub(super) fn store_seen_from_outside(&self) -> PathBuf {
        self.disk.as_ref().map_or_else(|| self.home.path().to_owned(), SmallDisk::seen_from_outside).join(STORE)
    }

    pub(super) fn settings(&self) -> MutexGuard<'_, Map<String, Value>> {
        self.settings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts the server for the first time, and picks other ports if they have been taken.
    pub(super) async fn launch_anywhere(&mut self) -> Result<ChildProcess> {
        for _ in 1..PORTS_MAX {
            match self.attempt().await {
                Err(Error::Exited { log, .. }) if port_is_taken(&log) => {
                    self.port = Port::reserve()?;
                    self.monitor_port = Port::reserve()?;
                }
                outcome => return outcome,
            }
        }
        self.attempt().await
    }

    /// Starts the server on its ports and waits until it answers.
    pub(super) async fn launch(&self) -> Result<ChildProcess> {
        let deadline = Instant::now() + RETRY_LIMIT;
        loop {
            match self.attempt().await {
                Err(Error::Exited { log, .. }) if port_is_taken(&log) && Instant::now() < deadline => {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
                outcome => return outcome,
            }
        }
    }

    pub(super) async fn attempt(&self) -> Result<ChildProcess> {
        let server = self.spawn()?;
        self.ready(&server).await?;
        Ok(server)
    }

    /// Writes the configuration and starts the server, without waiting for it.
    pub(super) fn spawn(&self) -> Result<ChildProcess> {
        let file = self.write_configuration()?;
        let program = Program::new(&self.name, &self.program.path)
            .arg("--config")
            .arg(file)
            .log_to(self.home.path().join("nats-server.log"));
        ChildProcess::spawn(match &self.disk {
            Some(disk) => disk.seen_by(program),
            None => program,
        })
    }

    /// Writes the configuration and returns its file.
    pub(super) fn write_configuration(&self) -> Result<PathBuf> {
        let file = self.home.path().join("nats-server.json");
        let text = format!("{:#}\n", config::build(self));
        fs::write(&file, text).map_err(Error::io(format!("write {}", file.display())))?;
        Ok(file)
    }

    /// Waits until the server answers.
    pub(super) async fn ready(&self, server: &ChildProcess) -> Result<()> {
        // A cluster node is up even while it has no quorum.
        let path = if self.routes.is_some() { "/healthz?js-server-only=true" } else { "/healthz" };
        let answer = wait::until("an answer from nats-server", READY_LIMIT, || async {
            if let Some(status) = server.exit_status() {
                return Ok(Err(server.exited(status)));
            }
            let health = monitor::get(self.monitor_port.address(), path).await.map_err(|error| error.to_string())?;
            if health["status"] == "ok" { Ok(Ok(())) } else { Err(health.to_string()) }
        });
        answer.await.map_err(|timed_out| server.not_ready(timed_out))?
    }
}

/// Whether a start failed because another process holds one of the ports.
fn port_is_taken(log: &str) -> bool {
    log.contains("address already in use")
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;
    use crate::install;

    #[tokio::test]
    async fn a_first_start_picks_other_ports_when_one_is_taken() {
        let mut launcher = Launcher {
            name: "nats".to_owned(),
            program: install::nats_server().await.unwrap(),
            port: Port::reserve().unwrap(),
            monitor_port: Port::reserve().unwrap(),
            routes: None,
            identities: Vec::new(),
            default_sync: false,
            tls: None,
            settings: Mutex::default(),
            disk: None,
            advertised: None,
            home: Home::open(None, "nats", false).unwrap(),
        };
        let client_port = TcpListener::bind(launcher.port.address()).unwrap();
        let server = launcher.launch_anywhere().await.unwrap();
        assert_ne!(launcher.port.address(), client_port.local_addr().unwrap());

        // A restart keeps its ports, and succeeds as soon as the other listener is gone.
        let stranger = TcpListener::bind(Port::reserve().unwrap().address()).unwrap();
        launcher.monitor_port = Port::given_or_reserved(Some(stranger.local_addr().unwrap().port())).unwrap();
        drop(server);
        let leave = async {
            wait::until("the first attempt to fail", READY_LIMIT, || async {
                let log = fs::read_to_string(launcher.home.path().join("nats-server.log")).unwrap_or_default();
                if log.matches("address already in use").count() > 1 { Ok(()) } else { Err(log) }
            })
            .await
            .unwrap();
            drop(stranger);
        };
        let (server, ()) = tokio::join!(launcher.launch(), leave);
        assert!(server.unwrap().is_running());
    }
}
