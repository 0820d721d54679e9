//! Starts the processes of a replica, one after the other, and remembers how each has ended.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use sagamesh_testkit::{ChildProcess, Program, wait};
use serde_json::Value;
use tokio::sync::watch;

use super::{Ended, Environment, Handling, READY_LIMIT, Role, leases};
use crate::program::clock;

/// How many log lines are searched for the listen address, which is logged near the start.
const LOG_LINES: usize = 100_000;

#[derive(Debug)]
pub(super) struct Supervisor {
    pub(super) name: String,
    pub(super) program: PathBuf,
    pub(super) log: PathBuf,
    pub(super) environment: Environment,
    pub(super) handling: Handling,
    pub(super) wanted: watch::Sender<bool>,
    pub(super) state: Mutex<State>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    /// The service or release to run: the program's first argument.
    pub(super) release: &'static str,
    pub(super) process: Option<Arc<ChildProcess>>,
    /// Additional environment variables for the next processes, one set each.
    pub(super) next: VecDeque<Environment>,
    /// Whether the test has signalled the process.
    pub(super) asked: bool,
    /// Whether the process is paused.
    pub(super) frozen: bool,
    pub(super) ended: Vec<Ended>,
    pub(super) failed: Option<String>,
}

/// Waits for the end of a process, however long it takes.
async fn end_of(process: &ChildProcess) -> ExitStatus {
    loop {
        let poll = || async { process.exit_status().ok_or("it runs") };
        if let Ok(status) = wait::until("the end of a process", READY_LIMIT, poll).await {
            return status;
        }
    }
}

/// Extracts the point from `MESH_FAILPOINT=point=hit:action`.
fn armed_at(variables: &Environment) -> Option<String> {
    let (_, fault) = variables.iter().find(|(name, _)| name == "MESH_FAILPOINT")?;
    fault.split_once('=').map(|(point, _)| point.to_owned())
}

impl Supervisor {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) async fn supervise(self: Arc<Supervisor>) {
        let mut wanted = self.wanted.subscribe();
        while wanted.wait_for(|wanted| *wanted).await.is_ok() {
            if let Err(error) = self.expire_leases().await {
                self.state().failed = Some(error.to_string());
                return;
            }
            let additional = self.state().next.pop_front().unwrap_or_default();
            let process = match self.spawn(&additional) {
                Ok(process) => process,
                Err(error) => {
                    self.state().failed = Some(error.to_string());
                    return;
                }
            };
            let status = end_of(&process).await;
            let mut state = self.state();
            let asked = std::mem::take(&mut state.asked);
            state.ended.push(Ended { pid: process.pid(), status, asked, armed_at: armed_at(&additional) });
            state.process = None;
        }
    }

    async fn expire_leases(&self) -> Result<(), wait::TimedOut> {
        let has_predecessor = !self.state().ended.is_empty();
        let Some(url) = self.handling.leases_in.as_ref().filter(|_| has_predecessor) else { return Ok(()) };
        wait::until("the end of the previous process's leases", READY_LIMIT, || leases::expire(url)).await
    }

    pub(super) fn clock_file(&self) -> PathBuf {
        self.log.with_extension("clock")
    }

    fn spawn(&self, additional: &Environment) -> sagamesh_testkit::Result<Arc<ChildProcess>> {
        let mut state = self.state();
        let program = Program::new(&self.name, &self.program).clear_env();
        let program = match &self.handling.role {
            Role::Service => program.args([state.release, "serve"]),
            Role::Program { script, .. } => program.arg(script),
            Role::Sidecar => program.args(["sidecar", state.release, "serve"]),
        };
        let program = match &self.handling.machine_clock {
            Some(clock) => clock.given_to(program),
            None => program.env(clock::VARIABLE, self.clock_file()),
        };
        let variables = self.environment.iter().chain(additional);
        let program = variables.fold(program, |program, (name, value)| program.env(name, value)).log_to(&self.log);
        let process = Arc::new(ChildProcess::spawn(program)?);
        state.process = Some(Arc::clone(&process));
        Ok(process)
    }

    pub(super) fn running(&self) -> Result<Arc<ChildProcess>, String> {
        let state = self.state();
        let running = state.process.as_ref().filter(|process| process.is_running());
        let last = || state.ended.last().map_or_else(|| "none yet".to_owned(), |ended| format!("{ended:?}"));
        running.cloned().ok_or_else(|| state.failed.clone().unwrap_or_else(last))
    }

    /// Reads the listen address from the process's log, unless its port is fixed.
    pub(super) fn address(&self) -> Result<SocketAddr, String> {
        if let Role::Program { port, .. } = &self.handling.role {
            return Ok(port.address());
        }
        let log = self.running()?.log_tail(LOG_LINES);
        let started = log
            .lines()
            .filter_map(|line| serde_json::from_str::<Value>(line).ok())
            .find(|line| line["message"] == "starting");
        let address = started.and_then(|line| line["address"].as_str()?.parse().ok());
        address.ok_or_else(|| log.lines().last().unwrap_or("the log is empty").to_owned())
    }
}
