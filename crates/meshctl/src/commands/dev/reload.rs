//! Reloads the services on a library when their files change.
//!
//! The new code is built, described, synced and migrated while the old still runs. If any of that fails, the old code keeps
//! running until the next change.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::Context;
use cli_base::output::say;
use client::declarations::Submission;
use futures_util::future::{join_all, try_join_all};
use project::{FILE, Project, Service};
use sandbox::replica::{Replica, drain, probes};
use scaffold::sync::SyncFiles;
use tokio::process::Command;

use super::absent;
use super::mesh::{DevMesh, Options, Shell};
use super::sources::{Sources, hash_of_file};

/// A change is acted on once two polls in a row agree, since an editor or git writes several files.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a reload waits for its processes, and so holds up the next one.
const READY_WITHIN: Duration = Duration::from_secs(60);

/// Hashes of the files that one service runs from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Version {
    sources: u64,
    types: u64,
    subscribers: u64,
}

/// By service.
type Versions = BTreeMap<String, Version>;

/// Everything whose change is a reason to try a reload.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Files {
    versions: Versions,
    /// `sync --redraft` changes the lock file, and may be what a refused reload needed.
    lock: u64,
}

pub(super) struct Reloader<'a> {
    /// The project as the run began, without the services that it leaves out.
    project: Project,
    /// The variables of the `dev add` that has brought the project. `None` for the run's own.
    shell: Option<Shell>,
    options: &'a Options,
    sources: Sources,
    running: Versions,
    /// The files of the last attempt, whether or not it succeeded.
    tried: Files,
    project_file: u64,
}

impl<'a> Reloader<'a> {
    fn new(project: Project, shell: Option<Shell>, options: &'a Options) -> Self {
        let mut sources = Sources::default();
        let of_run = options.data.iter().chain([&options.logs]).filter_map(|path| path.canonicalize().ok());
        sources.excluded.extend(project.library_services().filter_map(|service| service.types.clone()).chain(of_run));
        // A package inside another is watched on its own.
        sources.excluded.extend(project.services.iter().map(|service| service.directory.clone()));
        let tried = Files { versions: Versions::new(), lock: 0 };
        let project_file = hash_of_file(&project.root.join(FILE));
        let mut reloader = Self { project, shell, options, sources, running: Versions::new(), tried, project_file };
        reloader.tried = reloader.files();
        reloader
    }

    /// Syncs the services before their first start, because their code may have changed since the last run.
    pub(super) async fn synced(project: Project, options: &'a Options) -> anyhow::Result<Self> {
        let mut reloader = Self::new(project, None, options);
        reloader.catch_up().await?;
        Ok(reloader)
    }

    /// The project may be another team's, so it is synced only once somebody edits it.
    pub(super) fn of_added(project: Project, shell: Shell, options: &'a Options) -> Self {
        let mut reloader = Self::new(project, Some(shell), options);
        reloader.running = reloader.tried.versions.clone();
        reloader
    }

    /// Syncs the services whose files are not those that `before` has started.
    pub(super) async fn sync_changes_since(&mut self, before: &Self) -> anyhow::Result<()> {
        self.running = before.running.clone();
        self.catch_up().await
    }

    /// Syncs what has changed, for processes that the caller is about to start.
    async fn catch_up(&mut self) -> anyhow::Result<()> {
        if !self.changed().is_empty() {
            self.sync().await?;
        }
        self.running = self.tried.versions.clone();
        Ok(())
    }

    pub(super) fn root(&self) -> &Path {
        &self.project.root
    }

    /// Reloads after each change, and calls `restarted` when there are new processes. `whole` has every project of the run.
    pub(super) async fn watch(
        &mut self,
        whole: &Project,
        mesh: &DevMesh,
        restarted: impl Fn() -> anyhow::Result<()>,
    ) -> Infallible {
        absent::retire(&mesh.target(), &self.project).await;
        if self.running.is_empty() {
            std::future::pending::<()>().await;
        }
        // A `dev add` may have interrupted a reload.
        self.tried.versions = self.running.clone();
        let mut previous = self.tried.clone();
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let project_file = hash_of_file(&self.project.root.join(FILE));
            if std::mem::replace(&mut self.project_file, project_file) != project_file {
                let remedy = if self.shell.is_some() { "repeat `meshctl dev add`" } else { "restart `meshctl dev`" };
                say(format_args!("{FILE} has changed: {remedy} to apply that"));
            }
            let files = self.files();
            if files == previous && files != self.tried {
                self.tried = files.clone();
                if let Err(error) = self.reload(whole, mesh, &restarted).await {
                    say(format_args!("error: {error:#}\nwaiting for the next change"));
                }
            }
            previous = files;
        }
    }

    fn files(&mut self) -> Files {
        let mut versions = Versions::new();
        let mut directories = BTreeMap::new();
        for service in self.project.library_services() {
            let sources =
                *directories.entry(&service.directory).or_insert_with(|| self.sources.hash(&service.directory));
            let of = |file: &Option<PathBuf>| file.as_deref().map_or(0, hash_of_file);
            let version = Version { sources, types: of(&service.types), subscribers: of(&service.subscribers) };
            versions.insert(service.name.clone(), version);
        }
        Files { versions, lock: hash_of_file(&self.project.contracts.join("schemas/lock.json")) }
    }

    /// The services that do not run from the files of this attempt.
    fn changed(&self) -> Vec<String> {
        let differs = |(name, version): &(&String, &Version)| self.running.get(*name) != Some(*version);
        self.tried.versions.iter().filter(differs).map(|(name, _)| name.clone()).collect()
    }

    /// Syncs the changed services, as `mesh.toml` has them now.
    async fn sync(&mut self) -> anyhow::Result<()> {
        match &self.shell {
            Some(shell) => sync_in(shell, self.root(), &self.changed()).await?,
            None => sync(&Project::load(self.root())?, &self.changed(), self.options.build).await?,
        }
        // The generated files belong to this attempt. A source that was saved meanwhile is left for the next.
        let mut files = self.files();
        for (version, tried) in files.versions.values_mut().zip(self.tried.versions.values()) {
            version.sources = tried.sources;
        }
        self.tried = files;
        Ok(())
    }

    async fn reload(
        &mut self,
        whole: &Project,
        mesh: &DevMesh,
        restarted: impl Fn() -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        if self.changed().is_empty() {
            return Ok(());
        }
        let kept = || "nothing was reloaded";
        self.sync().await.with_context(kept)?;
        let mut project = Project::load(&whole.root).with_context(kept)?;
        project.added = whole.added.clone();
        let changed = self.changed();
        if changed.is_empty() {
            return Ok(());
        }
        let submission = Submission::of_run(&project, &self.options.declaration.dir).with_context(kept)?;
        let programs = changed.iter().filter_map(|name| mesh.replicas_of(name).find(|it| !it.plan().is_relay));
        try_join_all(programs.map(|program| program.plan().migrate_own())).await.with_context(kept)?;
        mesh.declare(&submission).await.with_context(kept)?;

        let mut replicas: Vec<&Replica> = Vec::new();
        for name in &changed {
            self.running.insert(name.clone(), self.tried.versions[name]);
            // The sidecar is replaced too, because it reports the digest of the program's sources.
            replicas.extend(mesh.replicas_of(name));
        }
        replace(&replicas).await?;
        restarted()?;
        let http = probes()?;
        let ready = tokio::time::timeout(READY_WITHIN, try_join_all(replicas.iter().map(|it| it.ready(&http)))).await;
        ready.with_context(|| format!("{} did not get ready", changed.join(", ")))??;
        say(format_args!("reloaded {}", changed.join(", ")));
        absent::retire(&mesh.target(), &self.project).await;
        Ok(())
    }
}

pub(super) async fn sync(project: &Project, services: &[String], build: bool) -> anyhow::Result<()> {
    let asked: Vec<&Service> = project.library_services().filter(|it| services.contains(&it.name)).collect();
    let report = SyncFiles::of_libraries(project, asked, build).await?;
    if report.changed() > 0 {
        say(format_args!("synced {} generated file(s)", report.changed()));
    }
    Ok(())
}

/// Runs [`sync`] in a process of its own, whose builds and programs inherit the variables of `shell`.
async fn sync_in(shell: &Shell, root: &Path, services: &[String]) -> anyhow::Result<()> {
    let mut command = Command::new(std::env::current_exe().context("cannot find this program's own file")?);
    command.args(["dev", "sync"]).args(services).arg("--project").arg(root);
    command.env_clear().envs(shell.clone()).stdin(Stdio::null()).kill_on_drop(true);
    let output = command.output().await.context("cannot start the sync")?;
    let printed = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(output.status.success(), "{}", printed.trim_end());
    printed.lines().for_each(say);
    Ok(())
}

async fn replace(replicas: &[&Replica]) -> anyhow::Result<()> {
    let _held = join_all(replicas.iter().map(|replica| replica.hold_restarts())).await;
    drain(replicas).await;
    replicas.iter().try_for_each(|replica| replica.restart())
}
