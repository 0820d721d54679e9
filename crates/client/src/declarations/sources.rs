//! Declarations for the commands that need no mesh: `graph`, `contracts` and `nats`.
//!
//! Inside a project these commands use its current files, installed or not. Elsewhere they use the running mesh.

use std::path::Path;

use cli_base::output::say;
use project::Project;
use project::contracts::files::ContractFiles;
use project::nats::Declaration;
use project::permissions::{OPERATOR, deploy_user};

use super::{Declarations, Installed, Submission, files_of, nothing_is_declared, running, store};
use crate::broker::Broker;
use crate::selection::Selection;
use crate::target::Target;

/// Where a folder without `mesh.toml` may have contracts.
const CONTRACTS_HERE: &str = "events";

/// The sources of declarations that are available to a command.
#[derive(Debug, Default)]
pub struct Sources {
    project: Option<Project>,
    installed: Installed,
    /// The contracts of the running mesh.
    running: Vec<ContractFiles>,
    /// Whether the command line names the mesh. The mesh is then used even inside an unrelated project.
    is_named: bool,
    /// Whether the project is installed in the mesh, under its own name or as its services.
    is_deployed: bool,
    /// Whether the mesh is a real one, and not a `dev` run. A pulled service that it lacks is then really missing.
    is_shared: bool,
}

/// The contracts that a command works on.
#[derive(Debug)]
pub struct Contracts {
    /// The contracts that the command checks or shows.
    pub own: Vec<ContractFiles>,
    /// The contracts of the mesh's other owners, and the pulled ones.
    pub others: Vec<ContractFiles>,
}

impl Sources {
    /// Uses the project only, without looking for a mesh.
    pub fn local(project: Option<Project>) -> Self {
        Self { project, ..Self::default() }
    }

    /// Finds the sources. The mesh is queried only outside a project, or when the command line names it.
    pub async fn find(selection: &Selection) -> anyhow::Result<Self> {
        let sources = Self { is_named: selection.names_a_mesh(), ..Self::local(selection.project()?) };
        if sources.project.is_some() && !sources.is_named { Ok(sources) } else { sources.with_mesh(selection).await }
    }

    /// Like `find`, but inside a project also queries a running mesh, if any, for its other owners' contracts. A check
    /// fails if it cannot read a mesh that a variable names.
    pub async fn find_with_others(selection: &Selection, is_check: bool) -> anyhow::Result<Self> {
        let sources = Self::find(selection).await?;
        if sources.project.is_none() || sources.is_named {
            return Ok(sources);
        }
        if is_check && selection.names_a_server() {
            return sources.with_mesh(selection).await;
        }
        Ok(Self::local(sources.project.clone()).with_mesh(selection).await.unwrap_or_else(|error| {
            say(format_args!("continuing with only the project's files: {error:#}"));
            sources
        }))
    }

    async fn with_mesh(mut self, selection: &Selection) -> anyhow::Result<Self> {
        let Some(target) = selection.resolve_if_any()? else { return Ok(self) };
        let (broker, installed) = self.connect(&target).await?;
        let own = self.project.as_ref().map(files_of).transpose()?;
        self.running = running(&broker, &installed, own.as_ref()).await?;
        if let Some(own) = &own {
            self.is_deployed = installed.record(&own.name).is_some();
            // A `dev` run that merely happens to be there may be another project's, with services of the same names.
            for files in self.running.iter().filter(|files| selection.is_explicit() && *files != own) {
                self.is_deployed |= !files.services()?.is_disjoint(&own.services()?);
            }
        }
        Ok(Self { installed, is_shared: target.dev.is_none(), ..self })
    }

    async fn connect(&self, target: &Target) -> anyhow::Result<(Broker, Installed)> {
        let deploy_users: Vec<String> = self.project.iter().flat_map(Project::service_names).map(deploy_user).collect();
        store::connect(target, OPERATOR, &deploy_users).await
    }

    /// The contracts that are installed in the selected mesh, and no others.
    pub async fn deployed(selection: &Selection) -> anyhow::Result<Vec<ContractFiles>> {
        let sources = Self::local(selection.project()?);
        let target = selection.resolve()?;
        let (broker, installed) = sources.connect(&target).await?;
        store::contracts(&broker, &installed).await
    }

    /// Adds the pulled services that `others` lack.
    fn with_pulled(&self, project: &Project, mut others: Vec<ContractFiles>) -> anyhow::Result<Vec<ContractFiles>> {
        if !self.is_shared {
            let known = Declarations::of(&others)?.catalogue.services;
            let pulled = ContractFiles::pulled(project)?.into_iter();
            others.extend(pulled.filter(|files| known.iter().all(|entry| entry.service != files.name)));
        }
        Ok(others)
    }

    /// The project, unless the command line names a mesh in which only other owners have installed declarations.
    pub fn project(&self) -> Option<&Project> {
        let is_foreign = !self.is_deployed && !self.installed.is_empty();
        self.project.as_ref().filter(|_| !(self.is_named && is_foreign))
    }

    /// Selects the contracts: those of the project, else of the working directory, else of the mesh.
    pub fn contracts(&self) -> anyhow::Result<Contracts> {
        let alone = |own| Ok(Contracts { own, others: Vec::new() });
        if let Some(project) = &self.project {
            let own = files_of(project)?;
            let services = own.services()?;
            let others = self.running.iter().filter(|files| files.name != own.name);
            let others: Vec<_> = others.map(|files| files.without(&services)).collect::<anyhow::Result<_>>()?;
            if self.is_deployed || subscribes_to(&own, &others)? {
                return Ok(Contracts { own: vec![own], others: self.with_pulled(project, others)? });
            }
            if self.project().is_some() {
                return Ok(Contracts { own: vec![own], others: self.with_pulled(project, Vec::new())? });
            }
        }
        if !self.is_named && Path::new(CONTRACTS_HERE).join("schemas").is_dir() {
            return alone(vec![ContractFiles::named(Path::new(CONTRACTS_HERE))?]);
        }
        if !self.running.is_empty() {
            return alone(self.running.clone());
        }
        anyhow::ensure!(
            self.installed.is_empty(),
            "no contracts are installed in this mesh: run `meshctl streams apply` in each project"
        );
        Err(nothing_is_declared())
    }

    /// Streams, buckets, consumers and users.
    pub fn declaration(&self) -> anyhow::Result<Declaration> {
        let is_the_mesh = self.is_named && self.project().is_none() && !self.installed.is_empty();
        let local = if is_the_mesh { None } else { Submission::local(&[], self.project())? };
        Ok(local.map_or_else(|| Submission::installed(&self.installed), Ok)?.declaration)
    }
}

impl Contracts {
    /// Merges the project's contracts with those of the other owners.
    pub fn declarations(self) -> anyhow::Result<Declarations> {
        Declarations::of(&[self.own, self.others].concat())
    }
}

/// Whether a project consumes an event that only the others publish.
fn subscribes_to(own: &ContractFiles, others: &[ContractFiles]) -> anyhow::Result<bool> {
    let own = own.catalogue()?;
    let others = Declarations::of(others)?.catalogue;
    let mut consumed = own.services.iter().flat_map(|entry| &entry.reactions).map(|reaction| &reaction.on);
    Ok(consumed.any(|event| own.event(event).is_none() && others.event(event).is_some()))
}
