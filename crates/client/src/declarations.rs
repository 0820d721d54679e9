//! Resolves a command's declarations when no flag names them: from the running mesh, else the project.
//!
//! [`of_mesh`] serves the commands that read a mesh, `Sources` those that also work without one, and `Submission` those that
//! compare a mesh with what an owner declares.

mod history;
mod installed;
mod sources;
pub mod store;
mod submission;

use std::collections::BTreeSet;

use cli_base::outcome::Failure;
use cli_base::output::say;
use project::catalogue::Catalogue;
use project::contracts::files::ContractFiles;
use project::{Project, permissions};
use sagamesh_contracts::Roles;
use sagamesh_contracts::catalogue::ServiceEntry;

use crate::STREAM;
use crate::broker::Broker;
pub use history::{History, Override};
pub use installed::{Installed, Record, asset, in_force};
pub use sources::{Contracts, Sources};
pub use submission::Submission;

/// The event declarations of a mesh, merged from all of its owners.
#[derive(Debug, Clone, Default, PartialEq)]
#[non_exhaustive]
pub struct Declarations {
    /// Services and flows.
    pub catalogue: Catalogue,
    /// The names of the fields that hold personal data.
    pub personal_fields: BTreeSet<String>,
    /// The marks of events, and the routes of actions.
    pub roles: Roles,
}

/// The declarations of a running mesh.
///
/// Uses the declarations that `streams apply` installed. The project is the fallback when nothing is installed, and also adds
/// services that run without having been installed.
///
/// # Errors
/// When the mesh does not answer, or a declaration cannot be read.
pub async fn of_mesh(broker: &Broker, project: Option<&Project>) -> anyhow::Result<Declarations> {
    let installed = store::read(broker).await?;
    let own = project.map(files_of).transpose()?;
    let all = running(broker, &installed, own.as_ref()).await?;
    if all.is_empty() {
        say("no catalogue is installed in this mesh: run `meshctl streams apply` in each project");
    }
    let mut declarations = Declarations::of(&all)?;
    // A field marked as personal since the last `streams apply` counts too.
    declarations.personal_fields.extend(own.map(|own| own.personal_fields()).transpose()?.unwrap_or_default());
    Ok(declarations)
}

/// The contracts of the services that are installed or running in a mesh, with their schemas.
///
/// # Errors
/// When the mesh does not answer, or a declaration cannot be read.
pub async fn contracts_of_mesh(broker: &Broker, project: Option<&Project>) -> anyhow::Result<Vec<ContractFiles>> {
    let own = project.map(files_of).transpose()?;
    running(broker, &store::read(broker).await?, own.as_ref()).await
}

impl Declarations {
    /// The kinds of flows, for deriving timelines.
    pub fn kinds(&self) -> flows::Kinds {
        flows::Kinds::new(&self.catalogue.services, &self.catalogue.flows, self.personal_fields.clone())
            .with_roles(&self.roles)
    }

    /// Merges contracts. If a service or flow is declared twice, the first declaration wins.
    pub fn of(all: &[ContractFiles]) -> anyhow::Result<Self> {
        let mut joined = Self::default();
        for files in all {
            let Catalogue { mut services, mut flows } = files.catalogue()?;
            let known = &mut joined.catalogue;
            let is_new = |service: &str| known.services.iter().all(|other| other.service != service);
            services.retain(|entry| is_new(&entry.service));
            let mut roles = files.roles()?;
            roles.retain(|name| is_new(Roles::owner(name)));
            joined.roles.merge(roles);
            flows.retain(|flow| {
                known.flows.iter().all(|other| (&other.name, &other.entry) != (&flow.name, &flow.entry))
            });
            known.services.extend(services);
            known.flows.extend(flows);
            joined.personal_fields.extend(files.personal_fields()?);
        }
        Ok(joined)
    }
}

fn files_of(project: &Project) -> anyhow::Result<ContractFiles> {
    ContractFiles::read(&project.name, &project.contracts)
}

/// The installed contracts, plus those of services that run in the mesh without being installed. A mesh may have been set up by
/// an earlier release, or by a chart that has only the NATS declarations.
async fn running(
    broker: &Broker,
    installed: &Installed,
    own: Option<&ContractFiles>,
) -> anyhow::Result<Vec<ContractFiles>> {
    let mut all = store::contracts(broker, installed).await?;
    if let Some(own) = own.filter(|own| !own.files.is_empty() && all.iter().all(|files| files.name != own.name))
        && (all.is_empty() || adds_a_consumer(broker, own, &all).await?)
    {
        all.push(own.clone());
    }
    Ok(all)
}

/// Whether the stream has a consumer that `candidate` describes and nothing in `known` does.
async fn adds_a_consumer(broker: &Broker, candidate: &ContractFiles, known: &[ContractFiles]) -> anyhow::Result<bool> {
    let known = Declarations::of(known)?.catalogue.services;
    for entry in candidate.catalogue()?.services {
        if known.iter().all(|other| other.service != entry.service) && has_consumer(broker, &entry).await {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether the service's consumer exists with matching filters. The name is not enough: many projects have a `payments`.
async fn has_consumer(broker: &Broker, entry: &ServiceEntry) -> bool {
    let Ok(info) = broker.consumer_info(STREAM, &entry.service).await else { return false };
    let mut live = Vec::from_iter(info.filters().into_iter().map(protocol::nats::in_any_version));
    live.sort_unstable();
    live.dedup();
    live == permissions::filters(entry)
}

fn nothing_is_declared() -> anyhow::Error {
    Failure::usage(format!(
        "there is no {} here or above, and no mesh with installed declarations: name a project with --project",
        project::FILE
    ))
}
