//! `contracts pull`: copies other teams' contracts into the project, and updates the types that were generated from them.
//!
//! Every source is read and checked before a file is written, so a source that fails leaves the project unchanged.

mod git;
mod origin;
mod report;
mod services;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::Context;
use clap::Args;
use cli_base::outcome::{Failure, Outcome};
use cli_base::output::{Format, say};
use client::selection::Selection;
use project::Project;
use project::contracts::files::{ContractFiles, PULLED};
use project::contracts::folder::clean;

use super::refresh;
use crate::sync::plan::Plan;
use crate::sync::{SyncFiles, no_project};
use origin::Origin;
use report::Report;

/// The file that remembers where each service was pulled from.
const SOURCES: &str = "sources.json";

/// The arguments of `contracts pull`.
#[derive(Debug, Clone, Args)]
#[command(after_help = include_str!("pull/help.txt"))]
pub struct Pull {
    /// A folder, a git address, or the word `mesh` [default: the mesh that a flag names, else the sources of earlier pulls,
    /// else the running mesh]
    #[arg(value_name = "SOURCE")]
    sources: Vec<String>,
    /// Do not run `meshctl sync` after updating types
    #[arg(long)]
    no_sync: bool,
}

/// The contracts that one source has.
pub(crate) struct Fetched {
    /// The source, as it is remembered.
    source: String,
    /// The contracts of each of its services, except the project's own.
    services: Vec<ContractFiles>,
    /// Schemas that come without a catalogue. They update types, and are not copied.
    bare: Vec<ContractFiles>,
}

impl Pull {
    /// Pulls, prints what has changed, and runs `sync` if a type has.
    pub async fn run(self, selection: &Selection, format: Format) -> anyhow::Result<Outcome> {
        let project = selection.project()?.ok_or_else(no_project)?;
        let report = store(&project, &self.fetch(&project, selection).await?)?;
        format.print(&report)?;
        if !self.no_sync && report.outdates(&project) {
            let synced = SyncFiles::local().of(&project).await;
            say(synced.context("the contracts are pulled, and the project is not synced: run `meshctl sync`")?);
        }
        Ok(Outcome::Yes)
    }

    async fn fetch(&self, project: &Project, selection: &Selection) -> anyhow::Result<Vec<Fetched>> {
        let is_repeated = self.sources.is_empty() && !selection.names_a_mesh();
        let pinned = if is_repeated { remembered(project)? } else { BTreeMap::new() };
        let here = std::env::current_dir()?;
        let mut origins: Vec<Origin> = self.sources.iter().map(|source| Origin::parse(source, &here)).collect();
        origins.extend(BTreeSet::from_iter(pinned.values()).iter().map(|source| Origin::parse(source, &project.root)));
        if origins.is_empty() {
            origins.push(Origin::Mesh);
        }
        let mut all = Vec::new();
        for origin in origins {
            let mut fetched = Fetched::new(project, &origin, origin.read(project, selection).await?)?;
            // This is most likely the project's own `dev` run, which must not replace what a real mesh gave.
            if fetched.services.is_empty() {
                return Err(Failure::usage(format!(
                    "the source `{}` has no catalogue of another team's service: name another folder, git address or mesh",
                    fetched.source
                )));
            }
            fetched.services.retain(|files| pinned.get(&files.name).is_none_or(|source| *source == fetched.source));
            all.push(fetched);
        }
        Ok(all)
    }
}

impl Fetched {
    /// Reads a folder of `new --from`.
    pub(crate) fn of_folder(project: &Project, folder: PathBuf) -> anyhow::Result<Self> {
        let files = ContractFiles::of_team(&folder)?;
        Self::new(project, &Origin::Folder(folder), vec![files])
    }

    fn new(project: &Project, origin: &Origin, all: Vec<ContractFiles>) -> anyhow::Result<Self> {
        let mut fetched = Self { source: origin.label(&project.root)?, services: Vec::new(), bare: Vec::new() };
        for files in all {
            let services = services::foreign(project, &files);
            fetched.services.extend(services.with_context(|| format!("cannot pull from {}", fetched.source))?);
            if files.services()?.is_empty() {
                fetched.bare.push(files);
            }
        }
        Ok(fetched)
    }
}

/// The source of each pulled service. Deleting a service's folder forgets it.
fn remembered(project: &Project) -> anyhow::Result<BTreeMap<String, String>> {
    let root = project.contracts.join(PULLED);
    let mut sources: BTreeMap<String, String> = Plan::new(&project.root).json(&root.join(SOURCES))?.unwrap_or_default();
    sources.retain(|service, _| root.join(service).is_dir());
    Ok(sources)
}

/// Replaces what came from these sources, and updates the project's types.
pub(crate) fn store(project: &Project, all: &[Fetched]) -> anyhow::Result<Report> {
    let before = ContractFiles::pulled(project)?;
    let mut sources = remembered(project)?;
    let mut after = before.clone();
    for Fetched { source, services, .. } in all {
        after.retain(|files| sources.get(&files.name) != Some(source));
        for files in services {
            let previous = sources.insert(files.name.clone(), source.clone());
            if let Some(previous) = previous.filter(|previous| previous != source) {
                say(format_args!("{} now comes from {source}, and no longer from {previous}", files.name));
            }
            after.retain(|other| other.name != files.name);
            after.push(files.clone());
        }
    }
    sources.retain(|service, _| after.iter().any(|files| files.name == *service));
    let plan = plan_files(project, &after, &sources)?;
    let mut report = Report::between(&before, &after)?;
    after.extend(all.iter().flat_map(|fetched| fetched.bare.clone()));
    // The types come first: the old files tell a new field from a deleted one, so an interrupted pull can be repeated.
    report.types = refresh::types(project, &before, &after)?;
    plan.write()?;
    Ok(report)
}

fn plan_files(
    project: &Project,
    services: &[ContractFiles],
    sources: &BTreeMap<String, String>,
) -> anyhow::Result<Plan> {
    let root = project.contracts.join(PULLED);
    let mut plan = Plan::new(&project.root);
    let mut unused = plan.files_below(&root)?;
    for service in services {
        for (name, bytes) in &service.files {
            let path = root.join(&service.name).join(name);
            unused.remove(&path);
            plan.set_text(path, clean(bytes))?;
        }
    }
    if !sources.is_empty() {
        unused.remove(&root.join(SOURCES));
        plan.set_json(root.join(SOURCES), sources)?;
    }
    unused.into_iter().for_each(|path| plan.remove(path));
    Ok(plan)
}
