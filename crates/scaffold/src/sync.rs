//! `sync`: generates the project files that are derived from the services' code.
//!
//! Each service describes itself, and a `Plan` is computed from the descriptions and the existing files. Nothing is written
//! before the plan is complete, so an error leaves the project unchanged.

mod catalogue;
mod describe;
mod flows;
mod handlers;
pub(crate) mod helm;
mod library;
mod names;
mod nats;
mod needs;
pub(crate) mod plan;
mod release;
mod removal;
mod roles;
pub mod sample;
mod schemas;
mod sidecar;
pub(crate) mod types;

use std::fmt;
use std::fs::{File, TryLockError};
use std::time::Duration;

use clap::Args;
use cli_base::outcome::{Failure, Outcome};
use cli_base::output::{Format, say};
use client::selection::Selection;
use project::{Project, Service, programs};
use sagamesh_contracts::description::ServiceDescription;
use serde::Serialize;

use library::Described;
use plan::{Change, Plan};
use schemas::Samples;

/// How often a sync checks whether another one of its project has ended.
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The arguments of `sync`.
#[derive(Debug, Clone, Default, Args)]
#[command(after_help = include_str!("sync/help.txt"))]
pub struct SyncFiles {
    /// Whether nothing is written.
    #[arg(skip)]
    check: bool,
    /// Use the services' existing binaries instead of building them
    #[arg(long)]
    no_build: bool,
    /// Release the schemas and samples of DOMAIN.EVENT anew, from its code or its edited files; only for an event that
    /// was never deployed
    #[arg(long, value_name = "EVENT")]
    redraft: Vec<String>,
    /// Remove the files of a service that mesh.toml no longer lists, including its released schemas; may be repeated
    #[arg(long, value_name = "SERVICE")]
    remove: Vec<String>,
    /// Give up the stored name of a subscriber, call, step, saga, cron schedule or operation, because it was never deployed or
    /// what replaces it does other work. A saga's state is locked anew; may be repeated
    #[arg(long, value_name = "SERVICE/NAME")]
    replace: Vec<String>,
    /// Whether an edit of a handler that is unsafe to deploy gets only a warning. The next `sync` still refuses it.
    #[arg(skip)]
    is_local: bool,
    /// Whether some services are not asked, and keep their files.
    #[arg(skip)]
    is_partial: bool,
}

/// The files that differ from the code.
#[derive(Debug, Serialize)]
pub struct Report {
    /// Whether the changes were made.
    written: bool,
    changes: Vec<Change>,
    /// The services that are no longer in `mesh.toml` but still have generated files.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    leftovers: Vec<String>,
}

impl SyncFiles {
    /// Updates the files from the code.
    ///
    /// # Errors
    /// When a service does not build, a file cannot be read, or the code contradicts a released schema.
    pub async fn run(self, selection: &Selection, format: Format) -> anyhow::Result<Outcome> {
        let project = selection.project()?.ok_or_else(no_project)?;
        format.print(&self.of(&project).await?)?;
        Ok(Outcome::Yes)
    }

    /// Compares the files with the code, and writes nothing.
    pub async fn compare(project: &Project, no_build: bool) -> anyhow::Result<Report> {
        Self { check: true, no_build, ..Self::default() }.of(project).await
    }

    /// The options of a sync that another command runs in passing, while the code is still being written.
    pub(crate) fn local() -> Self {
        Self { is_local: true, ..Self::default() }
    }

    /// Like [`Self::run`], without printing the report.
    pub async fn of(&self, project: &Project) -> anyhow::Result<Report> {
        let launches =
            if self.no_build { programs::find(project).await? } else { programs::build_binaries(project).await? };
        let _lock = lock(project).await;
        let others = [describe::all(&launches).await?, sidecar::describe_all(project)?].concat();
        self.with_libraries(project, others, project.library_services().collect()).await
    }

    /// Syncs only these services on a library, for `dev`.
    pub async fn of_libraries(project: &Project, asked: Vec<&Service>, build: bool) -> anyhow::Result<Report> {
        let _lock = lock(project).await;
        let options = Self { no_build: !build, is_partial: true, ..Self::local() };
        options.with_libraries(project, Vec::new(), asked).await
    }

    async fn with_libraries(
        &self,
        project: &Project,
        others: Vec<ServiceDescription>,
        asked: Vec<&Service>,
    ) -> anyhow::Result<Report> {
        let described =
            library::describe_all(project, &others, asked, !self.no_build, self.check, &self.redraft).await?;
        self.with_described(project, others, described)
    }

    fn with_described(
        &self,
        project: &Project,
        mut services: Vec<ServiceDescription>,
        described: Vec<Described>,
    ) -> anyhow::Result<Report> {
        let mut plan = Plan::new(&project.root);
        let mut all_samples = Samples::new();
        library::version_warnings(&described).iter().for_each(say);
        for Described { service, file, text, samples, warnings, .. } in described {
            for warning in warnings {
                say(format_args!("warning: the code of {}: {warning}", service.service));
            }
            plan.set_text(file, text)?;
            services.push(service);
            all_samples.extend(samples);
        }
        self.complete(plan, project, &services, &all_samples)
    }

    /// Like [`Self::of`], with the services' descriptions already collected.
    pub(crate) fn with(&self, project: &Project, services: &[ServiceDescription]) -> anyhow::Result<Report> {
        self.complete(Plan::new(&project.root), project, services, &Samples::new())
    }

    fn complete(
        &self,
        mut plan: Plan,
        project: &Project,
        services: &[ServiceDescription],
        samples: &Samples,
    ) -> anyhow::Result<Report> {
        if let Some(mistake) = services.iter().flat_map(|service| &service.mistakes).next() {
            anyhow::bail!("{mistake}");
        }
        for event in &self.redraft {
            schemas::redraft(&mut plan, project, services, event)?;
        }
        let mut notes = removal::plan(&mut plan, project, &self.remove)?;
        let mut entries = catalogue::entries(&plan, project, services)?;
        release::check_hand_written(&plan, project, services)?;
        schemas::lock_left_open(&mut plan, project, services)?;
        schemas::plan(&mut plan, project, services, samples)?;
        notes.extend(schemas::lock(&mut plan, project, services, &entries)?);
        release::check_unchanged(&plan, project)?;
        let schemas = schemas::published(&plan, project, &entries)?;
        needs::plan(&mut plan, project, services, &schemas, &mut entries)?;
        catalogue::plan(&mut plan, project, services, &entries, &schemas)?;
        flows::plan(&mut plan, project, services)?;
        roles::plan(&mut plan, project, services, &entries)?;
        if !self.is_partial {
            names::check_personal(&plan, project, services)?;
        }
        notes.extend(names::check(&plan, project, services, &entries)?);
        notes.extend(nats::plan(&mut plan, project, services, &entries)?);
        notes.extend(handlers::plan(&mut plan, project, services, &schemas, self)?);
        sidecar::plan(&mut plan, project, &entries, &schemas)?;
        for (path, text) in types::modules(&plan, project, services)? {
            plan.set_text(path, text)?;
        }
        notes.extend(helm::plan(&mut plan, project, services, &schemas)?);
        let leftovers = removal::leftovers(&plan, project)?;
        let report = Report { written: !self.check, changes: plan.changes(), leftovers };
        if report.written {
            plan.write()?;
            notes.iter().for_each(say);
        }
        Ok(report)
    }
}

/// Waits for any other sync of the project, such as one of `dev`. Returns `None` on a file system without locks.
async fn lock(project: &Project) -> Option<File> {
    let folder = File::open(&project.root).ok()?;
    loop {
        match folder.try_lock() {
            Err(TryLockError::WouldBlock) => tokio::time::sleep(LOCK_POLL_INTERVAL).await,
            locked => return locked.ok().map(|()| folder),
        }
    }
}

/// The usage error of a command that needs a project and has found none.
pub fn no_project() -> anyhow::Error {
    let file = project::FILE;
    Failure::usage(format!("there is no {file} here or above: name the project with --project, or run `meshctl init`"))
}

impl Report {
    /// Whether the files matched the code.
    pub fn is_current(&self) -> bool {
        self.changes.is_empty() && self.leftovers.is_empty()
    }

    /// The number of files that were changed, or that would be changed.
    pub fn changed(&self) -> usize {
        self.changes.len()
    }

    /// A hint with the command that removes the leftovers, if there are any.
    pub(crate) fn leftovers(&self) -> Option<String> {
        (!self.leftovers.is_empty()).then(|| {
            let file = project::FILE;
            let names = self.leftovers.join(", ");
            let flags = self.leftovers.join(" --remove ");
            format!("{file} no longer lists {names}: remove their generated files with `meshctl sync --remove {flags}`")
        })
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for change in &self.changes {
            writeln!(f, "{:<7} {}", change.action.word(self.written), change.path.display())?;
        }
        let leftovers = self.leftovers();
        let summary = match (self.changes.is_empty(), self.written) {
            (true, _) if leftovers.is_none() => Some("every file matches the code"),
            (false, false) => Some("these files differ from the code: run `meshctl sync`"),
            _ => None,
        };
        f.write_str(&summary.into_iter().chain(leftovers.as_deref()).collect::<Vec<_>>().join("\n"))
    }
}

#[cfg(test)]
mod tests;
