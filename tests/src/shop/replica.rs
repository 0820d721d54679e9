//! A replica of a service: one process, with a supervisor that restarts it whenever it exits.

mod leases;
mod supervisor;

use std::net::SocketAddr;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use sagamesh_testkit::{AdjustableClock, ChildProcess, wait};
use sandbox::ports::Port;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::migration;
use crate::program::clock;
use supervisor::{State, Supervisor};

/// How long a process may take until it is ready, with another test on the same two cores.
const READY_LIMIT: Duration = Duration::from_secs(60);

/// Environment variables of one process, as names and values.
pub(super) type Environment = Vec<(String, String)>;

/// The kind of process that a replica runs.
#[derive(Debug)]
pub(super) enum Role {
    /// A service in Rust.
    Service,
    /// A program on a library. It keeps its port across restarts, because its sidecar posts to it.
    Program { script: PathBuf, port: Port },
    /// The sidecar of such a program.
    Sidecar,
}

/// How the processes of a replica are run and replaced.
#[derive(Debug)]
pub(super) struct Handling {
    pub(super) role: Role,
    /// A clock that skews the whole process. Without it, only the service's injected clock can be skewed.
    pub(super) machine_clock: Option<AdjustableClock>,
    /// How long a process may take to exit after SIGTERM.
    pub(super) end_limit: Duration,
    /// The superuser URL of the database in which a process's leases are expired before its successor starts.
    pub(super) leases_in: Option<String>,
}

/// How one process of a replica ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ended {
    /// The process id.
    pub pid: u32,
    /// The exit status.
    pub status: ExitStatus,
    /// Whether the test killed it or asked it to stop.
    pub asked: bool,
    /// The fail-point that it was armed to fail at.
    pub armed_at: Option<String>,
}

impl Ended {
    /// Whether this fail-point killed the process: it was armed there and died of a SIGKILL that the test did not send.
    #[must_use]
    pub fn by_failpoint(&self, point: &str) -> bool {
        self.armed_at.as_deref() == Some(point) && !self.asked && self.status.signal() == Some(9)
    }
}

/// One replica of a service. Its supervisor starts a new process whenever the current one exits.
#[derive(Debug)]
pub struct Replica {
    supervisor: Arc<Supervisor>,
    task: JoinHandle<()>,
    sidecar: Option<Box<Replica>>,
}

impl Replica {
    pub(super) fn start(
        service: &'static str,
        name: String,
        program: PathBuf,
        log: PathBuf,
        environment: Environment,
        handling: Handling,
    ) -> Replica {
        let supervisor = Arc::new(Supervisor {
            name,
            program,
            log,
            environment,
            handling,
            wanted: watch::Sender::new(true),
            state: Mutex::new(State { release: service, ..State::default() }),
        });
        let task = tokio::spawn(Arc::clone(&supervisor).supervise());
        Replica { supervisor, task, sidecar: None }
    }

    pub(super) fn beside(mut self, sidecar: Replica) -> Replica {
        self.sidecar = Some(Box::new(sidecar));
        self
    }

    /// The sidecar of a program on a library. It has a supervisor of its own.
    pub fn sidecar(&self) -> Option<&Replica> {
        self.sidecar.as_deref()
    }

    /// The replica's name, such as `orders-0`.
    pub fn name(&self) -> &str {
        &self.supervisor.name
    }

    /// The running process.
    ///
    /// # Errors
    /// When there is none in time.
    pub async fn process(&self) -> Result<Arc<ChildProcess>> {
        Ok(wait::until(&format!("a process of {}", self.name()), READY_LIMIT, || async { self.supervisor.running() })
            .await?)
    }

    /// The address on which the running process listens.
    ///
    /// # Errors
    /// When it does not in time.
    pub async fn address(&self) -> Result<SocketAddr> {
        let awaited = format!("the address of {}", self.name());
        Ok(wait::until(&awaited, READY_LIMIT, || async { self.supervisor.address() }).await?)
    }

    /// Waits until `/readyz` succeeds. A sidecar answers it for its program too.
    ///
    /// # Errors
    /// When it does not in time. The error includes the last response and the end of the log.
    pub async fn ready(&self) -> Result<()> {
        let client = reqwest::Client::new();
        let probed = self.sidecar().unwrap_or(self);
        let poll = || async {
            let url = format!("http://{}/readyz", probed.supervisor.address()?);
            let answer = client.get(url).send().await.map_err(|error| error.to_string())?;
            let ready = answer.status().is_success();
            let text = answer.text().await.map_err(|error| error.to_string())?;
            if ready { Ok(()) } else { Err(text) }
        };
        let ready = wait::until(&format!("{} to be ready", self.name()), READY_LIMIT, poll).await;
        ready.map_err(|error| anyhow!("{error}; its last lines:\n{}", self.log_tail(15)))
    }

    /// Kills the process with SIGKILL; the supervisor starts another.
    ///
    /// # Errors
    /// When there is no process in time.
    pub async fn kill9(&self) -> Result<()> {
        let process = self.process().await?;
        self.supervisor.state().asked = true;
        process.kill9().await;
        Ok(())
    }

    /// Sends SIGTERM and waits for the process to exit; the supervisor starts another.
    ///
    /// # Errors
    /// When it does not end within its drain time.
    pub async fn term(&self) -> Result<ExitStatus> {
        self.end(&*self.process().await?).await
    }

    async fn end(&self, process: &ChildProcess) -> Result<ExitStatus> {
        self.supervisor.state().asked = true;
        process.term();
        Ok(process.wait_exit(self.supervisor.handling.end_limit).await?)
    }

    /// Queues one additional environment variable for each of the next processes, in order. Later processes start without any.
    pub fn arm(&self, sets: impl IntoIterator<Item = (&'static str, String)>) {
        let sets = sets.into_iter().map(|(name, value)| vec![(name.to_owned(), value)]);
        self.supervisor.state().next = sets.collect();
    }

    /// Calls [`arm`](Replica::arm), and replaces the running process with the first armed one.
    ///
    /// # Errors
    /// Those of [`term`](Replica::term) and [`ready`](Replica::ready).
    pub async fn restart_with(&self, sets: impl IntoIterator<Item = (&'static str, String)>) -> Result<()> {
        self.replace_after(|| self.arm(sets)).await
    }

    async fn replace_after(&self, prepare: impl FnOnce()) -> Result<()> {
        // Wait for a process first. If one has just died, its successor would take the prepared variables and then be stopped.
        let process = self.process().await?;
        prepare();
        self.end(&process).await?;
        self.ready().await
    }

    /// Replaces the process with one that has an additional variable. Variables [queued](Replica::arm) for later processes stay
    /// queued.
    ///
    /// # Errors
    /// Those of [`term`](Replica::term) and [`ready`](Replica::ready).
    pub async fn replace_with(&self, name: &str, value: &str) -> Result<()> {
        self.replace_after(|| self.supervisor.state().next.push_front(vec![(name.to_owned(), value.to_owned())])).await
    }

    /// Runs the migrations of another release and replaces the process with that release, as a rollout does. `release` is the
    /// program's first argument.
    ///
    /// # Errors
    /// Those of [`term`](Replica::term) and [`ready`](Replica::ready), and when a migration fails.
    pub async fn roll_to(&self, release: &'static str) -> Result<()> {
        let Supervisor { program, environment, log, .. } = &*self.supervisor;
        migration::run(program, &[release], environment, log).await?;
        self.supervisor.state().release = release;
        let status = self.term().await?;
        ensure!(status.success(), "{} ended with {status}: {}", self.name(), self.log_tail(20));
        self.ready().await
    }

    /// Denies the process any more memory, so that it dies when it needs some, or removes that limit. The supervisor replaces a
    /// process that has died.
    ///
    /// # Errors
    /// When there is no process in time, or it cannot be limited.
    pub async fn limit_memory(&self, limited: bool) -> Result<()> {
        let process = self.process().await?;
        self.supervisor.state().asked = limited;
        Ok(process.limit_memory(limited)?)
    }

    /// Stops the process with SIGTERM and starts no other.
    ///
    /// # Errors
    /// Those of [`term`](Replica::term).
    pub async fn down(&self) -> Result<()> {
        self.supervisor.wanted.send_replace(false);
        self.term().await.map(drop)
    }

    /// Kills the process with SIGKILL and starts no other.
    pub(super) async fn halt(&self) -> Result<()> {
        self.supervisor.wanted.send_replace(false);
        self.kill9().await
    }

    /// Starts a process again after [`down`](Replica::down).
    pub fn up(&self) {
        self.supervisor.wanted.send_replace(true);
    }

    /// Pauses the process with SIGSTOP. Clients use another replica, if there is one.
    ///
    /// # Errors
    /// When there is none in time.
    pub async fn freeze(&self) -> Result<()> {
        self.process().await?.stop();
        self.supervisor.state().frozen = true;
        Ok(())
    }

    /// Waits until a process that was [armed](Replica::arm) to pause itself has done so.
    ///
    /// # Errors
    /// When it has not done so in time.
    pub async fn stopped(&self) -> Result<()> {
        let process = self.process().await?;
        let stopped = || async { if process.is_stopped() { Ok(()) } else { Err("it runs") } };
        Ok(wait::until(&format!("{} to stop itself", self.name()), READY_LIMIT, stopped).await?)
    }

    /// Resumes the process with SIGCONT.
    ///
    /// # Errors
    /// When there is none in time.
    pub async fn thaw(&self) -> Result<()> {
        self.process().await?.cont();
        self.supervisor.state().frozen = false;
        Ok(())
    }

    pub(super) fn is_frozen(&self) -> bool {
        self.supervisor.state().frozen
    }

    /// Sets the clock offset of this process and its successors. A negative offset puts the clock behind.
    ///
    /// # Errors
    /// When the offset cannot be written.
    pub fn put_clock(&self, seconds_ahead: i64) -> Result<()> {
        match &self.supervisor.handling.machine_clock {
            Some(clock) => Ok(clock.put(seconds_ahead)?),
            None => Ok(clock::adjust(&self.supervisor.clock_file(), seconds_ahead)?),
        }
    }

    /// How the processes before the current one ended.
    pub fn ended(&self) -> Vec<Ended> {
        self.supervisor.state().ended.clone()
    }

    /// The end of the log.
    pub fn log_tail(&self, lines: usize) -> String {
        let text = std::fs::read_to_string(&self.supervisor.log).unwrap_or_default();
        let all: Vec<&str> = text.lines().collect();
        all[all.len().saturating_sub(lines)..].join("\n")
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        self.task.abort();
        self.supervisor.state().process = None;
    }
}
