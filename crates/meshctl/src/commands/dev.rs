//! `dev`: a whole mesh on this machine, in the foreground or detached.

mod detach;
mod family;
mod home;
pub mod mesh;
pub(crate) mod ports;
pub(crate) mod replica;
pub mod servers;
pub(crate) mod table;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use futures_util::FutureExt;
use tokio::signal::unix::{SignalKind, signal};

use crate::base::outcome::Outcome;
use crate::base::output::{Format, say};
use crate::client::state_dir::StateDir;
use crate::commands::streams::Folders;
use crate::project::Project;
use mesh::{DevMesh, Options};
use table::Table;

/// The services of the shop.
pub const SERVICES: [&str; 4] = ["orders", "payments", "inventory", "notifications"];

/// The shop's services that have a database, and so an outbox.
pub const WITH_DATABASE: [&str; 3] = ["orders", "payments", "inventory"];

/// A wait that ends when a process does.
const FOR_EVER: Duration = Duration::from_secs(u32::MAX as u64);

/// The arguments of `dev`.
#[derive(Debug, Clone, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Dev {
    #[command(subcommand)]
    verb: Option<Verb>,
    /// Run in the background, and return when everything is ready; `dev stop` stops it
    #[arg(long)]
    detach: bool,
    /// The number of processes of each service
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=16))]
    replicas: u16,
    /// Stop automatically after this many seconds
    #[arg(long, value_name = "N")]
    seconds: Option<u64>,
    /// Leave this service out; may be repeated
    #[arg(long, value_name = "NAME")]
    without: Vec<String>,

    /// Do not create the shop's demo customers and products
    #[arg(long)]
    empty: bool,
    /// Use the services' existing binaries instead of building them
    #[arg(long)]
    no_build: bool,
    #[command(flatten)]
    folders: Folders,
    /// Detach from the terminal; used by --detach
    #[arg(long, hide = true)]
    daemon: bool,

    #[arg(skip)]
    project_dir: Option<PathBuf>,
}

/// The subcommands of `dev`.
#[derive(Debug, Clone, Subcommand)]
enum Verb {
    /// Stop the run, and wait until all its processes have exited
    Stop,
}

impl Dev {
    /// Runs the project in this folder, in place of the one that the working directory is in.
    #[must_use]
    pub fn of_project(self, directory: Option<&Path>) -> Self {
        Self { project_dir: directory.map(Path::to_owned), ..self }
    }

    fn project(&self) -> anyhow::Result<Project> {
        Project::find_or_shop(self.project_dir.as_deref())?.without(&self.without)
    }

    /// Runs a mesh until it is signalled to stop.
    ///
    /// # Errors
    /// When a process does not start or cannot be restarted.
    pub async fn run(self, state_dir: Option<PathBuf>, format: Format) -> anyhow::Result<Outcome> {
        let state = match &state_dir {
            Some(directory) => StateDir::new(directory),
            None => StateDir::new(&StateDir::default_path()?),
        };
        match self.verb {
            Some(Verb::Stop) => detach::stop(&state).await,
            None if self.detach => detach::start(&self, &state, state_dir.is_some(), format).await,
            None => self.supervise(&state, state_dir, format).await,
        }
    }

    async fn supervise(self, state: &StateDir, data: Option<PathBuf>, format: Format) -> anyhow::Result<Outcome> {
        if self.daemon {
            // Fails only for the leader of a process group, which is independent enough.
            let _ = rustix::process::setsid();
        }
        let project = self.project()?;
        let mut told = Signals::new()?;
        let lock = state.lock().await?;
        if data.is_none() {
            // Those of the run before; there may be none.
            let _ = std::fs::remove_dir_all(state.logs());
        }
        let options = self.options(data, state.logs());
        let mesh = tokio::select! {
            mesh = DevMesh::start_project(&project, &options) => mesh?,
            () = told.end() => return Ok(Outcome::Yes),
        };
        lock.publish(&mesh.record())?;
        if !self.daemon {
            format.print(&Table::new(mesh.record(), mesh.logs(), &project))?;
        }
        let end = match self.seconds {
            Some(seconds) => tokio::time::sleep(Duration::from_secs(seconds)).left_future(),
            None => std::future::pending().right_future(),
        };
        let ended = tokio::select! {
            () = told.end() => Ok(()),
            () = end => Ok(()),
            kept = mesh.keep_alive(|| lock.publish(&mesh.record())) => kept,
        };
        say("stopping");
        tokio::select! {
            stopped = mesh.stop() => stopped.and(ended).map(|()| Outcome::Yes),
            // Dropped there, and so killed.
            () = told.end() => Ok(Outcome::No),
        }
    }

    fn options(&self, data: Option<PathBuf>, logs: PathBuf) -> Options {
        Options {
            data,
            logs,
            replicas: usize::from(self.replicas),
            declaration: self.folders.clone(),
            build: !self.no_build,
            demo_data: !self.empty,
        }
    }
}

/// What tells a run to end.
#[derive(Debug)]
pub(crate) struct Signals {
    interrupt: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
    hang_up: tokio::signal::unix::Signal,
}

impl Signals {
    pub(crate) fn new() -> std::io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hang_up: signal(SignalKind::hangup())?,
        })
    }

    /// Waits for Ctrl-C, SIGTERM, or the end of the terminal.
    pub(crate) async fn end(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            _ = self.hang_up.recv() => {}
        }
    }
}
