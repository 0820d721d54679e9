//! `dev add`: starts another project in a run that is already going, which then reloads it.
//!
//! Only the run's supervisor can create databases and NATS users, so the command asks it, through a file in the state directory.
//! The command builds the project first, so that its user sees the compiler's output.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use cli_base::json;
use cli_base::outcome::{Failure, Outcome};
use cli_base::output::{Format, say};
use client::state_dir::StateDir;
use project::{Project, programs};
use serde::{Deserialize, Serialize};

use super::mesh::{DevMesh, Options, Shell};
use super::reload::Reloader;
use super::table::Table;

/// The folder of the requests and their answers, in the state directory. It exists while a supervisor takes requests.
const FOLDER: &str = "additions";
const REQUEST: &str = "request";
const ANSWER: &str = "answer";
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The arguments of `dev add`.
#[derive(Debug, Clone, Args)]
pub(super) struct Add {
    /// The project's folder, such as a clone of another team's repository
    folder: PathBuf,
    /// Use the services' existing binaries instead of building them
    #[arg(long)]
    no_build: bool,
}

#[derive(Serialize, Deserialize)]
struct Addition {
    root: PathBuf,
    shell: Shell,
}

#[derive(Debug, Serialize, Deserialize)]
enum Answer {
    Added,
    /// The project cannot be used, for this reason.
    Refused(String),
    Failed(String),
}

impl Add {
    pub(super) async fn run(&self, state: &StateDir, format: Format) -> anyhow::Result<Outcome> {
        let project = Project::load(&self.folder)?;
        let folder = state.path().join(FOLDER);
        let no_run = || {
            let place = state.path().display();
            Failure::unreachable(format!("no run has its state in {place}: start one with `meshctl dev --detach`"))
        };
        if state.running()?.is_none() || !folder.is_dir() {
            return Err(no_run());
        }
        if !self.no_build {
            programs::build_added(&project).await?;
        }
        let request = folder.join(format!("{}.{REQUEST}", cli_base::clock::draw_id()));
        write_whole(&request, &Addition { root: project.root.clone(), shell: std::env::vars_os().collect() })?;
        let answer = request.with_extension(ANSWER);
        while !answer.exists() {
            state.running()?.ok_or_else(no_run)?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        match json::read_json(&answer)? {
            Answer::Added => {}
            Answer::Refused(reason) => return Err(Failure::usage(reason)),
            Answer::Failed(reason) => anyhow::bail!(reason),
        }
        let mut record = state.running()?.ok_or_else(no_run)?;
        record.services.retain(|name, _| project.service(name).is_ok());
        format.print(&Table::new(record, state.logs(), &project))?;
        Ok(Outcome::Yes)
    }
}

/// The supervisor's side of the folder of requests, which is removed when this is dropped.
#[derive(Debug)]
pub(super) struct Requests(PathBuf);

/// The file of one request.
#[derive(Debug)]
pub(super) struct Request(PathBuf);

impl Requests {
    pub(super) fn open(state: &StateDir) -> anyhow::Result<Self> {
        let folder = state.path().join(FOLDER);
        // A run that was killed has left its requests behind.
        let _ = fs::remove_dir_all(&folder);
        fs::create_dir(&folder).with_context(|| format!("cannot make {}", folder.display()))?;
        Ok(Self(folder))
    }

    pub(super) async fn next(&self) -> Request {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let mut files = json::entries(&self.0).into_iter().flatten();
            if let Some(file) = files.find(|file| file.extension().is_some_and(|it| it == REQUEST)) {
                return Request(file);
            }
        }
    }
}

impl Drop for Requests {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

impl Request {
    /// Starts the requested project in `mesh`, adds it to `project`, and gives it a reloader. A project that was added before is
    /// started anew, because its build or its variables may have changed.
    pub(super) async fn carry_out<'a>(
        &self,
        project: &mut Project,
        mesh: &mut DevMesh,
        reloaders: &mut Vec<Reloader<'a>>,
        options: &'a Options,
    ) -> anyhow::Result<()> {
        let Addition { root, shell } = json::read_json(&self.0)?;
        if root == project.root {
            return Err(Failure::usage("this is the run's own project: to start it anew, restart `meshctl dev`"));
        }
        let mut rest = project.clone();
        let earlier = rest.added.iter().position(|other| other.root == root).map(|index| rest.added.remove(index));
        if let Some(earlier) = &earlier {
            rest.services.retain(|service| earlier.service(&service.name).is_err());
        }
        let whole = rest.with(std::slice::from_ref(&root))?;
        let other = whole.added.last().context("the project was not added")?.clone();
        let mut reloader = Reloader::of_added(other.clone(), shell.clone(), options);
        // An edit may have come so shortly before that no reload has synced it.
        if let Some(before) = reloaders.iter().find(|it| it.root() == root) {
            reloader.sync_changes_since(before).await?;
        }
        mesh.add(&whole, &other, &shell, options).await?;
        reloaders.retain(|it| it.root() != root);
        reloaders.push(reloader);
        *project = whole;
        Ok(())
    }

    /// A command that gets no answer is no reason to end the run.
    pub(super) fn answer(self, result: anyhow::Result<()>) {
        let answer = match result {
            Ok(()) => Answer::Added,
            Err(error) if matches!(error.downcast_ref(), Some(Failure::Usage(_))) => {
                Answer::Refused(format!("{error:#}"))
            }
            Err(error) => Answer::Failed(format!("{error:#}")),
        };
        let _ = fs::remove_file(&self.0);
        if let Err(error) = write_whole(&self.0.with_extension(ANSWER), &answer) {
            say(format_args!("warning: {error:#}"));
        }
    }
}

/// Writes a file atomically, so that the other process never reads half of it.
fn write_whole(file: &Path, value: &impl Serialize) -> anyhow::Result<()> {
    client::seeds::write_private(file, &serde_json::to_vec(value)?)
}
