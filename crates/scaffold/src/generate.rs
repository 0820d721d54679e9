//! `init` and `new`: generate a project, service, event, subscriber or saga as code that compiles, and declare it.
//!
//! Both create files and add lines to existing ones. They never overwrite, and write only after checking every file for
//! conflicts. `contracts pull` keeps the generated types of other teams' events current, and `upgrade` what `init` wrote.

mod application;
mod changes;
mod copy;
mod event;
mod foreign;
mod ignored;
mod init;
mod library;
mod lookup;
mod manifest;
mod name;
mod pull;
mod refresh;
mod saga;
mod service;
mod source_file;
mod subscriber;
mod upgrade;
mod workspace;

use std::path::PathBuf;

use anyhow::Context;
use clap::{Args, Subcommand};
use cli_base::outcome::Outcome;
use cli_base::output::{Format, say};
use client::selection::Selection;
use project::Project;

use crate::sync::{self, SyncFiles};
pub use init::Init;
use pull::Fetched;
pub use pull::Pull;
pub use upgrade::Upgrade;

/// With this line in a service's table, seven replicas fit into PostgreSQL's default of 100 connections: two of each of three services, and one more
/// during a rollout.
const CONNECTIONS: &str = "connections = 13\n";

/// The arguments of `new`.
#[derive(Debug, Clone, Args)]
pub struct New {
    #[command(subcommand)]
    part: Part,
    /// Only write the code; run `meshctl sync` later to declare it
    #[arg(long, global = true)]
    no_sync: bool,
}

#[derive(Debug, Clone, Subcommand)]
enum Part {
    /// Add a service in Rust, TypeScript or Python; outside a project, also create the project
    Service(service::NewService),
    /// Add an event that a service may publish
    Event(event::NewEvent),
    /// Add a subscriber, with a test
    ///
    /// In Rust it also gets a table. In TypeScript and Python it goes into the file that `describe` in mesh.toml names, where the
    /// service must be called `mesh`. If `describe` names no source file, you get only the type of the event.
    Subscriber(subscriber::NewSubscriber),
    /// Add a saga that waits for several events, with a deadline, compensation and a test
    Saga(saga::NewSaga),
}

impl Part {
    /// The folders of `--from`.
    fn folders(&self) -> &[PathBuf] {
        match self {
            Self::Service(service) => service.from.as_slice(),
            Self::Event(_) => &[],
            Self::Subscriber(subscriber) => &subscriber.source.from,
            Self::Saga(saga) => &saga.from,
        }
    }
}

impl New {
    /// Writes the code, then runs `sync`.
    ///
    /// # Errors
    /// A usage error when a name is invalid or taken, and any error of `sync`.
    pub async fn run(self, selection: &Selection, format: Format) -> anyhow::Result<Outcome> {
        let changes = match (&self.part, selection.project()?) {
            (Part::Service(service), None) => init::around(service)?,
            (_, None) => return Err(sync::no_project()),
            (Part::Service(service), Some(project)) => service.changes(&project)?,
            (Part::Event(event), Some(project)) => event.changes(&project)?,
            (Part::Subscriber(subscriber), Some(project)) => subscriber.changes(&project)?,
            (Part::Saga(saga), Some(project)) => saga.changes(&project)?,
        };
        let fetch = |folder: &PathBuf| Fetched::of_folder(&changes.project()?, folder.clone());
        let fetched = self.part.folders().iter().map(fetch).collect::<anyhow::Result<Vec<_>>>()?;
        let mut report = changes.write()?;
        if !fetched.is_empty() {
            say(pull::store(&Project::load(&report.root)?, &fetched)?);
        }
        if !self.no_sync {
            let synced = SyncFiles::local().of(&Project::load(&report.root)?).await;
            report.synced =
                Some(synced.context("the code is written, and not yet declared: run `meshctl sync` again")?);
        }
        format.print(&report)?;
        Ok(Outcome::Yes)
    }
}

/// Installs a package's dependencies and asks its programs. [`Init::run`] is not async, so this has a runtime of its own.
fn sync_blocking(project: &Project) -> anyhow::Result<sync::Report> {
    let synced = block_on(async || SyncFiles::default().of(project).await);
    synced.with_context(|| {
        format!("the code is written, and not yet declared: run `meshctl sync` in {}", project.root.display())
    })
}

/// Runs async work for code that is not async. The caller may be inside a runtime, so the work gets a thread with its own.
fn block_on<T: Send>(work: impl AsyncFnOnce() -> anyhow::Result<T> + Send) -> anyhow::Result<T> {
    let run = || tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work());
    std::thread::scope(|scope| scope.spawn(run).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Replaces each `{{name}}` in a template with its value.
fn fill(template: &str, values: &[(&str, &str)]) -> String {
    values.iter().fold(template.to_owned(), |text, (name, value)| text.replace(&["{{", name, "}}"].concat(), value))
}

/// JSON in whose strings [`fill`] finds no `{{name}}`.
fn inert_json(value: &serde_json::Value) -> String {
    value.to_string().replace("{{", r"{\u007b")
}

/// The text of a file in `templates/`.
macro_rules! template {
    ($path:expr) => {
        include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/templates/", $path))
    };
}
use template;

#[cfg(test)]
mod tests;
