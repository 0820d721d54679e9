//! Runs `describe` on each service that is built on the library for TypeScript or Python.
//!
//! A program imports the generated types of other programs' events, which come from their descriptions. So the programs
//! are asked in rounds, until each has answered with current types.

mod description;
mod problems;
pub(super) mod schema;
pub(super) mod spelling;

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::Context;
use cli_base::outcome::first_of;
use futures_util::future::join_all;
use project::contracts::folder::{ContractFolder, clean};
use project::programs::{self, CommandLine};
use project::{Project, Service};
use sagamesh_contracts::description::ServiceDescription;
use tokio::process::Command;

use super::plan::Plan;
use super::types;
use crate::library_version::{self, CURRENT, REMEDY};
pub(super) use description::Described;
use problems::Earlier;

/// A program that takes longer may have started serving instead, and would never end.
const ANSWER_WITHIN: Duration = Duration::from_secs(60);

/// Describes `asked`, and the services whose types change because of them. `others` are not on a library.
pub(super) async fn describe_all<'a>(
    project: &'a Project,
    others: &[ServiceDescription],
    mut asked: Vec<&'a Service>,
    build: bool,
    is_check: bool,
    redrafted: &[String],
) -> anyhow::Result<Vec<Described>> {
    let mut answers: BTreeMap<&str, anyhow::Result<Described>> = BTreeMap::new();
    let mut trial = Trial::default();
    // A change can pass from package to package, and reaches each at most once unless their events depend on each other.
    for _ in 0..project.services.len() + 2 {
        let answered = answers.values().flatten().map(|described| &described.service);
        let stale = stale_types(project, &Vec::from_iter(others.iter().chain(answered).cloned()))?;
        if !is_check {
            let has_stale_types = |it: &&Service| it.types.as_ref().is_some_and(|path| stale.contains_key(path));
            asked.retain(|service| !has_stale_types(service));
            asked.extend(project.library_services().filter(has_stale_types));
            trial.write(stale)?;
        } else if let Some(path) = stale.keys().next().filter(|_| asked.is_empty()) {
            return all_or_errors(project, answers)
                .with_context(|| format!("{} is out of date: run `meshctl sync`", path.display()));
        }
        if asked.is_empty() {
            return all_or_errors(project, answers);
        }
        let (_, mut folder) = Plan::new(&project.root).schemas(project)?;
        folder.schemas.retain(|file| !redrafted.contains(&file.event));
        for package in packages(std::mem::take(&mut asked)) {
            answers.extend(ask_package(&package, build, &folder).await);
        }
    }
    anyhow::bail!("the generated types change with every description: an event's schema must not vary from run to run")
}

/// One warning for each version that is, or may be, older than the sidecar of this release.
pub(super) fn version_warnings(described: &[Described]) -> Vec<String> {
    let mut users: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for Described { service, library, .. } in described {
        users.entry(library.as_deref()).or_default().push(&service.service);
    }
    let warnings = users.into_iter().filter_map(|(version, services)| {
        let concern = library_version::concern(version, CURRENT)?;
        Some(format!("warning: the library of {}: {concern}: {REMEDY}", services.join(", ")))
    });
    warnings.collect()
}

/// Reports one error of each package, since one may only lack the events of another, and its services share their code.
fn all_or_errors(
    project: &Project,
    answers: BTreeMap<&str, anyhow::Result<Described>>,
) -> anyhow::Result<Vec<Described>> {
    let mut described = Vec::new();
    let mut errors = BTreeMap::new();
    for (service, answer) in answers {
        match answer {
            Ok(answer) => described.push(answer),
            Err(error) => {
                errors.entry(&project.service(service)?.directory).or_insert(error);
            }
        }
    }
    first_of(errors.into_values().collect()).map(|()| described)
}

fn stale_types(project: &Project, known: &[ServiceDescription]) -> anyhow::Result<BTreeMap<PathBuf, String>> {
    let files = Plan::new(&project.root);
    let mut stale = BTreeMap::new();
    for (path, text) in types::modules(&files, project, known)? {
        if !files.has_text(&path, &text)? {
            stale.insert(path, text);
        }
    }
    Ok(stale)
}

/// Groups services by their directory.
fn packages(services: Vec<&Service>) -> impl Iterator<Item = Vec<&Service>> {
    let mut packages: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for service in services {
        packages.entry(&service.directory).or_default().push(service);
    }
    packages.into_values()
}

async fn ask_package<'a>(
    package: &[&'a Service],
    build: bool,
    folder: &ContractFolder,
) -> Vec<(&'a str, anyhow::Result<Described>)> {
    if build && let Err(error) = programs::build_commands(package).await {
        return vec![(&package[0].name, Err(error))];
    }
    join_all(package.iter().map(async |service| (service.name.as_str(), ask(service, folder).await))).await
}

async fn ask(service: &Service, folder: &ContractFolder) -> anyhow::Result<Described> {
    let written = run(service).await.with_context(|| format!("`describe` of {} failed", service.name))?;
    let files = Plan::new(&service.directory);
    let file = service.subscribers.clone().unwrap_or_default();
    files.check_generated(&file)?;
    let declared = clean(&files.bytes(&file)?.unwrap_or_default()).parse().unwrap_or_default();
    description::parse(service, &written, &Earlier { folder, declared })
}

async fn run(service: &Service) -> anyhow::Result<Vec<u8>> {
    let CommandLine { program, arguments, .. } =
        CommandLine::of(service, service.describe.as_deref().unwrap_or_default());
    let data = tempfile::tempdir()?;
    let file = data.path().join("description.json");
    let mut command = Command::new(&program);
    command.args(arguments).current_dir(&service.directory).stdin(Stdio::null()).kill_on_drop(true);
    command.env_clear().envs(service.dev_environment(data.path())?).env(programs::DESCRIPTION_VARIABLE, &file);
    // Python takes a module for unchanged if it has the same size and was written in the same second.
    command.env("PYTHONDONTWRITEBYTECODE", "1");
    let output = tokio::time::timeout(ANSWER_WITHIN, command.output()).await;
    let output = output.with_context(|| {
        format!(
            "it did not end within {} seconds: either it starts too slowly, and has to put off slow work until it \
             serves, or it does not call the service's `main()`",
            ANSWER_WITHIN.as_secs()
        )
    })?;
    let output = output.with_context(|| format!("cannot run {}", program.display()))?;
    let printed = String::from_utf8_lossy(if output.stderr.is_empty() { &output.stdout } else { &output.stderr });
    anyhow::ensure!(output.status.success(), "{}:\n{}", output.status, printed.trim_end());
    fs::read(file).ok().context("it wrote no description: the program has to call the service's `main()`")
}

/// Files that are written for the programs to import, and restored on drop: only a complete plan changes the project.
#[derive(Default)]
struct Trial {
    originals: BTreeMap<PathBuf, Option<Vec<u8>>>,
}

impl Trial {
    fn write(&mut self, files: BTreeMap<PathBuf, String>) -> anyhow::Result<()> {
        for (path, text) in files {
            self.originals.entry(path.clone()).or_insert_with(|| fs::read(&path).ok());
            let written = path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(&path, text));
            written.with_context(|| format!("cannot write {}", path.display()))?;
        }
        Ok(())
    }
}

impl Drop for Trial {
    fn drop(&mut self) {
        for (path, original) in &self.originals {
            // The next sync corrects a file that cannot be restored.
            let _ = original.as_ref().map_or_else(|| fs::remove_file(path), |bytes| fs::write(path, bytes));
        }
    }
}
