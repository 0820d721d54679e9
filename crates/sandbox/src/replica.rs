//! Starts and supervises one process of a service.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::Context;
use capture::builds::DIGEST_VARIABLE;
use cli_base::output::say;
use client::target::ServiceRecord;
use project::programs::{CommandLine, DESCRIPTION_VARIABLE, Launch};
use sagamesh_testkit::{ChildProcess, Program, wait};
use sidecar::subscribers::{FILE_VARIABLE, PROGRAM_VARIABLE};
use tokio::sync::MutexGuard;
use tokio::time::Instant;

use crate::network::{Network, Passage};
use crate::ports::Port;
use crate::supervisor::{self, Start, Stop};

/// An effectively infinite timeout, for waiting until a process exits.
pub const FOR_EVER: Duration = Duration::from_secs(u32::MAX as u64);
/// How long a service may take to migrate, or to be ready. A program may compile or install packages when it starts.
const READY_WITHIN: Duration = Duration::from_secs(10 * 60);
/// How often a start that takes long says what it waits for.
const REPORT_EVERY: Duration = Duration::from_secs(20);
/// The delay before restarting a service; doubled while it keeps exiting soon after its start.
const RESTART_PAUSE: Duration = Duration::from_millis(250);
const RESTART_PAUSE_MAX: Duration = Duration::from_secs(10);
/// An exit after this much uptime resets the restart delay.
const STABLE_AFTER: Duration = Duration::from_secs(30);
/// The number of log lines shown when a service exits.
const SHOWN_LINES: usize = 15;
/// How long one probe of a service may take.
const PROBE_WITHIN: Duration = Duration::from_secs(2);
/// A program that need not serve HTTP counts as started after running this long.
const STARTED_AFTER: Duration = Duration::from_secs(1);

/// Builds the HTTP client for readiness probes.
pub fn probes() -> anyhow::Result<reqwest::Client> {
    reqwest::Client::builder().no_proxy().timeout(PROBE_WITHIN).build().context("cannot make an HTTP client")
}

/// The settings needed to start and restart one replica.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The service and its program.
    pub launch: Launch,
    /// The replica's index, from 0.
    pub index: usize,
    /// Whether this is the service's sidecar.
    pub is_relay: bool,
    /// The complete environment, except for the addresses below.
    pub env: Vec<(OsString, OsString)>,
    /// Its database, if it has one.
    pub database_url: Option<String>,
    /// The broker.
    pub nats_url: String,
    /// The service's NATS credentials.
    pub nats_creds: PathBuf,
    /// The directory of the logs.
    pub logs: PathBuf,
    /// The network in which its programs run.
    pub network: Network,
}

/// A running replica.
#[derive(Debug)]
pub struct Replica {
    plan: Plan,
    /// Lets this machine reach the port, if the replica has a network of its own.
    _passage: Option<Passage>,
    port: Port,
    process: Mutex<Arc<ChildProcess>>,
    /// Held while a reload replaces the process, whose exit is then no crash.
    replacing: tokio::sync::Mutex<()>,
}

impl Plan {
    /// The plan for `meshctl sidecar` with this subcommand, if the service uses a relay.
    pub fn relay(&self, subcommand: &str) -> anyhow::Result<Option<Self>> {
        Ok(self.launch.relay(subcommand)?.map(|launch| Self { launch, is_relay: true, ..self.clone() }))
    }

    /// The plan for the sidecar that posts events to this replica at `program`, if the service declares subscribers.
    pub fn sidecar(&self, program: &Port) -> anyhow::Result<Option<Self>> {
        let Some((file, mut plan)) = self.launch.service.subscribers.as_ref().zip(self.relay("serve")?) else {
            return Ok(None);
        };
        plan.env.push((FILE_VARIABLE.into(), file.into()));
        plan.env.push((PROGRAM_VARIABLE.into(), format!("http://{}", program.address()).into()));
        Ok(Some(plan))
    }

    /// Migrates the service's tables. If the service has a relay, that first migrates the runtime's tables.
    ///
    /// # Errors
    /// When a migration fails; the error includes the end of its log.
    pub async fn migrate(&self) -> anyhow::Result<()> {
        self.migrate_relay().await?;
        self.migrate_own().await
    }

    pub(crate) async fn migrate_relay(&self) -> anyhow::Result<()> {
        let Some(relay) = self.relay("migrate")? else { return Ok(()) };
        relay.migrate_own().await
    }

    /// Fails if the program's library finds itself on another database than the sandbox's. A migration tool cannot be asked, but
    /// it usually takes its address from the same settings. The library's own `migrate` makes this check itself.
    pub(crate) async fn check_sandbox_database(&self) -> anyhow::Result<()> {
        let service = &self.launch.service;
        let (Some(describe), Some(migrate)) = (&service.describe, &self.launch.migrate) else { return Ok(()) };
        let describe = CommandLine::of(service, describe);
        let script = |command: &CommandLine, last: &str| {
            let before = command.arguments.strip_suffix(&[last.to_owned()])?;
            Some((command.program.clone(), before.to_vec()))
        };
        if script(&describe, "describe").is_some_and(|it| Some(it) == script(migrate, "migrate")) {
            return Ok(());
        }
        let description = self.logs.join(format!("{}-description.json", service.name));
        self.complete("describe", &describe, |program| program.env(DESCRIPTION_VARIABLE, description)).await
    }

    /// Runs the program's own migration, if it has one, but not that of its sidecar.
    pub async fn migrate_own(&self) -> anyhow::Result<()> {
        let Some(migrate) = &self.launch.migrate else { return Ok(()) };
        self.complete("migrate", migrate, |program| program).await
    }

    /// Runs a command of the service until it ends.
    async fn complete(
        &self,
        what: &str,
        command: &CommandLine,
        with: impl FnOnce(Program) -> Program,
    ) -> anyhow::Result<()> {
        let service = &self.launch.service.name;
        let child = ChildProcess::spawn(with(self.program(&format!("{service}-{what}"), command, None)))?;
        let status = child.wait_exit(READY_WITHIN).await?;
        anyhow::ensure!(status.success(), "{service} {what} ended with {status}:\n{}", child.log_tail(SHOWN_LINES));
        Ok(())
    }

    /// Starts the replica and waits until it accepts requests and events.
    ///
    /// # Errors
    /// When the process exits or is not ready in time; the error includes the end of its log.
    pub async fn start(self, port: Port, http: &reqwest::Client) -> anyhow::Result<Replica> {
        let replica = self.begin(port)?;
        replica.ready(http).await.map(|()| replica)
    }

    /// Starts the replica without waiting for it.
    pub fn begin(self, port: Port) -> anyhow::Result<Replica> {
        let process = Mutex::new(Arc::new(self.spawn(port.address())?));
        let passage = self.network.let_in(port.address())?;
        Ok(Replica { plan: self, _passage: passage, port, process, replacing: tokio::sync::Mutex::default() })
    }

    fn spawn(&self, address: SocketAddr) -> anyhow::Result<ChildProcess> {
        let which = match (self.is_relay, self.index) {
            (true, 0) => "relay".to_owned(),
            (true, index) => format!("relay-{index}"),
            (false, index) => index.to_string(),
        };
        let given = self.env.iter().rfind(|(name, _)| name == DIGEST_VARIABLE).map(|(_, digest)| digest.clone());
        let program = self
            .program(&format!("{}-{which}", self.launch.service.name), &self.launch.serve, Some(address))
            .env(DIGEST_VARIABLE, given.unwrap_or_else(|| self.launch.service.digest(&[]).into()))
            .env("MESH_NATS_URL", &self.nats_url)
            .env("MESH_NATS_CREDS", &self.nats_creds);
        Ok(ChildProcess::spawn(program)?)
    }

    fn program(&self, name: &str, command: &CommandLine, address: Option<SocketAddr>) -> Program {
        let start = Start { name, command, directory: &self.launch.directory, env: &self.env, address };
        let program = self.network.enclose(start.program()).log_to(self.logs.join(format!("{name}.log")));
        match &self.database_url {
            Some(url) => program.env("MESH_DATABASE_URL", url),
            None => program,
        }
    }
}

/// Drains these replicas, the sidecars first.
pub async fn drain(replicas: &[&Replica]) {
    let processes = Vec::from_iter(replicas.iter().map(|replica| replica.process()));
    let stops = Vec::from_iter(replicas.iter().zip(&processes).map(|(replica, process)| replica.to_stop(process)));
    supervisor::drain(&stops).await;
}

impl Replica {
    /// The replica's entry in `dev.json`.
    pub fn record(&self) -> ServiceRecord {
        ServiceRecord {
            http_url: format!("http://{}", self.port.address()),
            database_url: self.plan.database_url.clone(),
            pid: self.process().pid(),
        }
    }

    /// The name of the replica's service.
    pub fn service(&self) -> &str {
        &self.plan.launch.service.name
    }

    /// The plan from which the replica was started.
    pub fn plan(&self) -> &Plan {
        &self.plan
    }

    /// Whether it is known to be built on the runtime: a Cargo binary of the project, or a sidecar.
    pub fn is_on_runtime(&self) -> bool {
        self.plan.is_relay || matches!(self.plan.launch.service.program, project::Program::Cargo(_))
    }

    /// The current process.
    pub fn process(&self) -> Arc<ChildProcess> {
        Arc::clone(&self.process.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Waits until the process is ready. If it exits first, the error includes the end of its log.
    pub async fn ready(&self, http: &reqwest::Client) -> anyhow::Result<()> {
        let process = self.process();
        let url = format!("http://{}/readyz", self.port.address());
        let begun = Instant::now();
        let serves_http = self.plan.is_relay || self.plan.launch.service.serves_http();
        let answer = wait::until("an answer of /readyz", READY_WITHIN, || async {
            if let Some(status) = process.exit_status() {
                return Ok(Err(anyhow::anyhow!("{} ended with {status}:\n{}", process.name(), self.recent_log())));
            }
            match http.get(&url).send().await {
                Ok(response) if response.status().is_success() => Ok(Ok(())),
                // The program serves HTTP but has no `/readyz`.
                Ok(response) if response.status().is_client_error() => Ok(Ok(())),
                Ok(response) => Err(format!("{}: {}", response.status(), response.text().await.unwrap_or_default())),
                Err(_) if !serves_http && begun.elapsed() > STARTED_AFTER => Ok(Ok(())),
                Err(error) => Err(error.to_string()),
            }
        });
        let mut answer = std::pin::pin!(answer);
        let answer = loop {
            match tokio::time::timeout(REPORT_EVERY, &mut answer).await {
                Ok(answer) => break answer,
                Err(_) => say(format_args!("{} is not ready yet at {url}:\n{}", process.name(), process.log_tail(3))),
            }
        };
        answer.map_err(|late| anyhow::anyhow!("{}: {late}:\n{}", process.name(), self.recent_log()))?
    }

    /// Restarts the process whenever it exits, then calls `changed`. Returns only on an error.
    ///
    /// # Errors
    /// When the process cannot be spawned.
    pub async fn keep_alive(&self, changed: &(impl Fn() -> anyhow::Result<()> + Sync)) -> anyhow::Result<()> {
        let mut pause = RESTART_PAUSE;
        loop {
            let since = Instant::now();
            let process = self.process();
            let status = process.wait_exit(FOR_EVER).await?;
            if self.unless_replaced(&process).await.is_none() {
                continue;
            }
            say(format_args!("{} ended with {status}, starting it again:\n{}", process.name(), self.recent_log()));
            pause = if since.elapsed() > STABLE_AFTER { RESTART_PAUSE } else { (pause * 2).min(RESTART_PAUSE_MAX) };
            tokio::time::sleep(pause).await;
            let Some(_replacing) = self.unless_replaced(&process).await else { continue };
            match self.restart() {
                // The next change of its files may bring the program back.
                Err(error) if self.plan.launch.service.describe.is_some() => say(format_args!("{error:#}")),
                restarted => restarted.and_then(|()| changed())?,
            }
        }
    }

    /// Waits for a reload. Returns the lock if `process` is then still the current one.
    async fn unless_replaced(&self, process: &Arc<ChildProcess>) -> Option<MutexGuard<'_, ()>> {
        let replacing = self.replacing.lock().await;
        Arc::ptr_eq(process, &self.process()).then_some(replacing)
    }

    /// Keeps the process from being restarted automatically, until the lock is dropped.
    pub async fn hold_restarts(&self) -> MutexGuard<'_, ()> {
        self.replacing.lock().await
    }

    /// Replaces an exited process with a new one.
    pub fn restart(&self) -> anyhow::Result<()> {
        let next = self.plan.spawn(self.port.address());
        let next = next.with_context(|| format!("cannot start {} again", self.service()))?;
        *self.process.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(next);
        Ok(())
    }

    /// Lets the process drain, and kills it on timeout.
    pub async fn stop(&self) {
        self.to_stop(&self.process()).run().await;
    }

    fn to_stop<'a>(&self, process: &'a ChildProcess) -> Stop<'a> {
        Stop { process, is_sidecar: self.plan.is_relay, drain: supervisor::drain_time(&self.plan.env) }
    }

    /// The last lines of the process's log.
    pub fn recent_log(&self) -> String {
        self.process().log_tail(SHOWN_LINES)
    }
}
