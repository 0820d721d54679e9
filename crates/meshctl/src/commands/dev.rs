//! `dev`: runs a complete mesh on this machine, in the foreground or detached.

mod absent;
mod add;
mod database;
mod detach;
mod home;
pub(crate) mod mesh;
mod observer;
pub(crate) mod publish;
mod reload;
pub(crate) mod request;
pub(crate) mod sample;
mod seed;
mod sources;
pub(crate) mod table;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use cli_base::outcome::{Failure, Outcome};
use cli_base::output::{Format, say};
use cli_base::signals::Signals;
use client::selection::Selection;
use client::state_dir::StateDir;
use client::with::With;
use deploy::Folders;
use futures_util::future::{OptionFuture, select_all};
use project::Project;
use scaffold::sync;

use mesh::{DevMesh, Options};
use observer::DevObserver;
use reload::Reloader;
use table::Table;

/// The arguments of `dev`.
#[derive(Debug, Clone, Args)]
#[command(args_conflicts_with_subcommands = true, after_long_help = include_str!("dev/help.txt"))]
pub(crate) struct Dev {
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
    /// Leave out this service, or `observer`; may be repeated
    #[arg(long, value_name = "NAME")]
    without: Vec<String>,

    /// Do not send the demo requests that have `seed`
    #[arg(long)]
    empty: bool,
    /// Use the services' existing binaries instead of building them
    #[arg(long)]
    no_build: bool,
    #[command(flatten)]
    with: With,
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
    /// Start another project in the run, with a database for each of its services, and restart no other
    Add(add::Add),
    /// Publish another team's event in the run, made from its sample and checked against its contract
    Publish(publish::Publish),
    /// Start a throwaway PostgreSQL with a service's tables, print {"url": ...}, and stop when standard input closes
    Database {
        /// The service
        service: String,
    },
    /// Sync these services for a reload; used by a run for the projects that `dev add` has given it
    #[command(hide = true)]
    Sync { services: Vec<String> },
}

impl Dev {
    /// Uses the project in this folder instead of the one in the working directory.
    #[must_use]
    pub(crate) fn of_project(self, directory: Option<&Path>) -> Self {
        Self { project_dir: directory.map(Path::to_owned), ..self }
    }

    /// Refuses `dev publish --nats-url`, whose user would take the event for published there.
    pub(crate) fn refuse_address(&self, selection: &Selection) -> anyhow::Result<()> {
        if matches!(self.verb, Some(Verb::Publish(_))) && selection.has_address_flag() {
            return Err(Failure::usage("`dev publish` takes no address: it works only in a dev run on this machine"));
        }
        Ok(())
    }

    /// Returns the project without the `--without` services, and whether to run the observer.
    fn project(&self) -> anyhow::Result<(Project, bool)> {
        let project = self.with.project(self.project_dir.as_deref())?;
        // If the project has a service named `observer`, the flag refers to that service.
        let is_observer = |name: &String| name == observer::NAME && project.service(name).is_err();
        let (observer, services): (Vec<_>, Vec<_>) = self.without.iter().cloned().partition(is_observer);
        Ok((project.without(&services)?, observer.is_empty()))
    }

    /// Runs a mesh until it is signalled to stop.
    ///
    /// # Errors
    /// When a process does not start or cannot be restarted.
    pub(crate) async fn run(self, state_dir: Option<PathBuf>, format: Format) -> anyhow::Result<Outcome> {
        let state = || state_dir.clone().map_or_else(StateDir::default_path, Ok).map(|path| StateDir::new(&path));
        match &self.verb {
            Some(Verb::Database { service }) => {
                let project = Project::find(self.project_dir.as_deref())?.ok_or_else(sync::no_project)?;
                database::run(project, service).await
            }
            Some(Verb::Publish(publish)) => {
                let project = Project::find(self.project_dir.as_deref())?.ok_or_else(sync::no_project)?;
                publish.run(&project, &state()?, format).await
            }
            Some(Verb::Sync { services }) => {
                let project = Project::find(self.project_dir.as_deref())?.ok_or_else(sync::no_project)?;
                reload::sync(&project, services, true).await.map(|()| Outcome::Yes)
            }
            Some(Verb::Add(add)) => add.run(&state()?, format).await,
            Some(Verb::Stop) => detach::stop(&state()?).await,
            None if self.detach => detach::start(&self, &state()?, state_dir.is_some(), format).await,
            None => self.supervise(&state()?, state_dir, format).await,
        }
    }

    async fn supervise(self, state: &StateDir, data: Option<PathBuf>, format: Format) -> anyhow::Result<Outcome> {
        if self.daemon {
            // `setsid` fails only for a process group leader, which is already detached enough.
            let _ = rustix::process::setsid();
        }
        let (mut project, with_observer) = self.project()?;
        let mut signals = Signals::new()?;
        let lock = state.lock().await?;
        if data.is_none() {
            // Remove the previous run's logs, if any.
            let _ = std::fs::remove_dir_all(state.logs());
        }
        let options = self.options(data, state.logs());
        let (reloader, mut mesh) = tokio::select! {
            started = sync_and_start(&project, &options) => started?,
            () = signals.end() => return Ok(Outcome::Yes),
        };
        let mut observer = if with_observer { Some(DevObserver::start(&mesh).await?) } else { None };
        let observer_record = observer.as_ref().map(|observer| observer.record.clone());
        let record = |mesh: &DevMesh| mesh.record(observer_record.clone());
        let requests = add::Requests::open(state)?;
        lock.publish(&record(&mesh))?;
        if !self.daemon {
            format.print(&Table::new(record(&mesh), mesh.logs(), &project))?;
        }
        let serve = async {
            let mut reloaders = vec![reloader];
            loop {
                let restarted = || lock.publish(&record(&mesh));
                let watching = reloaders.iter_mut().map(|it| Box::pin(it.watch(&project, &mesh, restarted)));
                let request = tokio::select! {
                    request = requests.next() => request,
                    kept = mesh.keep_alive(restarted) => return kept,
                    (never, ..) = select_all(watching) => match never {},
                };
                let added = request.carry_out(&mut project, &mut mesh, &mut reloaders, &options).await;
                lock.publish(&record(&mesh))?;
                request.answer(added);
            }
        };
        let ended = tokio::select! {
            () = signals.end() => Ok(()),
            () = self.time_limit() => Ok(()),
            served = serve => served,
            Some(error) = OptionFuture::from(observer.as_mut().map(|observer| observer.server.failed())) => Err(error),
        };
        say("stopping");
        drop(observer);
        tokio::select! {
            stopped = mesh.stop() => stopped.and(ended).map(|()| Outcome::Yes),
            // Dropping the mesh kills its processes.
            () = signals.interrupt() => Ok(Outcome::No),
        }
    }

    /// Returns when the time of `--seconds` is up, and without that flag never.
    async fn time_limit(&self) {
        match self.seconds {
            Some(seconds) => tokio::time::sleep(Duration::from_secs(seconds)).await,
            None => std::future::pending().await,
        }
    }

    fn options(&self, data: Option<PathBuf>, logs: PathBuf) -> Options {
        Options {
            data,
            logs,
            replicas: usize::from(self.replicas),
            declaration: self.folders.clone(),
            build: !self.no_build,
            seed: !self.empty,
            exploring: None,
        }
    }
}

async fn sync_and_start<'a>(project: &Project, options: &'a Options) -> anyhow::Result<(Reloader<'a>, DevMesh)> {
    let reloader = Reloader::synced(project.alone(), options).await?;
    // The sync has built this project's services on a library.
    let mut rest = project.clone();
    rest.services.iter_mut().filter(|it| it.describe.is_some()).for_each(|it| it.build = None);
    Ok((reloader, DevMesh::start(&rest, options).await?))
}
