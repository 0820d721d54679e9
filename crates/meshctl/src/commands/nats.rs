//! `nats`: generates the NATS users' permissions and keys.

mod keys;

use std::fmt;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use cli_base::json::read_json;
use cli_base::outcome::Outcome;
use cli_base::output::Format;
use client::declarations::{Contracts, Sources};
use client::selection::Selection;
use deploy::Folder;
use project::catalogue::Catalogue;
use project::nats::{Declaration, User, Users};
use project::permissions;
use sagamesh_contracts::catalogue::ServiceEntry;
use serde::Serialize;

/// The subcommands of `nats`.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum Verb {
    /// Print nats/users.json with the least permissions that each service needs, derived from the catalogue
    Permissions(Permissions),
    /// Generate a key for each user that has none, and print the public keys as values for the Helm chart `mesh`
    Keys(keys::Keys),
}

/// The arguments of `nats permissions`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Permissions {
    /// Instead of printing, compare with this file, or with the folder's users.json; exits 1 if they differ
    #[arg(long, value_name = "FILE", num_args = 0..=1)]
    check: Option<Option<PathBuf>>,
    /// A folder with the catalogue of external services: print only their users, to add to the mesh's; may be repeated
    /// [default: the project's, else what is installed in the running mesh]
    #[arg(long, value_name = "DIR")]
    catalogue: Vec<PathBuf>,
    /// Grant the same permissions in this JetStream domain, for users of a leaf node
    #[arg(long, value_name = "NAME", value_parser = protocol::nats::Api::of_domain)]
    domain: Option<protocol::nats::Api>,
    /// Add the user of `meshctl observer` [default: only if users.json has it]
    #[arg(long)]
    observer: bool,
    /// Add the operator, as whom `meshctl` logs in [default: only if users.json has it]
    #[arg(long)]
    operator: bool,
    #[command(flatten)]
    folder: Folder,
}

/// The users whose entries in the file differ from those derived from the catalogue.
#[derive(Debug, Serialize)]
struct Comparison {
    differing_users: Vec<String>,
}

impl Verb {
    /// Runs the subcommand for the project or mesh that the command line selects.
    pub(crate) async fn run(self, selection: &Selection, format: Format) -> anyhow::Result<Outcome> {
        // Users are created before their server runs, so do not connect to it when the flags define the users.
        let users_from_flags = match &self {
            Self::Permissions(permissions) => !permissions.catalogue.is_empty() || permissions.folder.dir.is_some(),
            Self::Keys(keys) => keys.names_users(),
        };
        let sources =
            if users_from_flags { Sources::local(selection.project()?) } else { Sources::find(selection).await? };
        self.run_on(&sources, format)
    }

    fn run_on(self, sources: &Sources, format: Format) -> anyhow::Result<Outcome> {
        match self {
            Self::Permissions(permissions) => permissions.run(sources, format),
            Self::Keys(keys) => keys::run(&keys, sources),
        }
    }
}

impl Permissions {
    fn run(self, sources: &Sources, format: Format) -> anyhow::Result<Outcome> {
        let declaration = declaration(&self.folder, sources)?;
        let buckets: Vec<String> = declaration.buckets.keys().cloned().collect();
        let mut users = permissions::users(&self.services(sources)?, declaration.stream_name(), &buckets);
        // Read the file itself: the project's declaration fills in missing users, which would hide them from the check.
        let file =
            sources.project().filter(|_| self.folder.dir.is_none()).map(|project| project.nats.join("users.json"));
        let file = file.filter(|file| file.is_file()).map(|file| read_json::<Users>(&file)).transpose()?;
        let observer = permissions::observer(declaration.stream_name());
        let declared = file.map_or(declaration.users, |file| file.users);
        // The operator user belongs to the mesh, so it is not added again for each team.
        let has_operator = self.catalogue.is_empty() && declared.iter().any(|user| user.name == permissions::OPERATOR);
        users.users.retain(|user| self.operator || has_operator || user.name != permissions::OPERATOR);
        if self.observer || has_operator && declared.iter().any(|user| user.name == observer.name) {
            users.users.push(observer);
        }
        permissions::extend_to_domain(&mut users, &self.domain.unwrap_or_default());
        let committed = match self.check {
            Some(Some(file)) => read_json::<Users>(&file)?.users,
            Some(None) => declared,
            None => {
                // Always JSON, because the output is a file for the server's operators.
                Format::Json.print(&users)?;
                return Ok(Outcome::Yes);
            }
        };
        let comparison = Comparison { differing_users: differing(&users.users, &committed) };
        format.print(&comparison)?;
        Ok(Outcome::from_answer(comparison.differing_users.is_empty()))
    }

    /// The services that need a user: those in the catalogue, plus the project's services that are not in it.
    fn services(&self, sources: &Sources) -> anyhow::Result<Vec<ServiceEntry>> {
        if !self.catalogue.is_empty() {
            return Ok(Catalogue::load(&self.catalogue)?.services);
        }
        let contracts = sources.contracts()?;
        let Some(project) = sources.project() else { return Ok(contracts.declarations()?.catalogue.services) };
        let mut services = Contracts { others: Vec::new(), ..contracts }.declarations()?.catalogue.services;
        for service in &project.services {
            if services.iter().all(|entry| entry.service != service.name) {
                services.push(ServiceEntry { service: service.name.clone(), ..ServiceEntry::default() });
            }
        }
        Ok(services)
    }
}

fn declaration(folder: &Folder, sources: &Sources) -> anyhow::Result<Declaration> {
    folder.dir.as_deref().map_or_else(|| sources.declaration(), Declaration::load)
}

/// The names of the users that are in only one list, or differ between the two.
fn differing(derived: &[User], committed: &[User]) -> Vec<String> {
    let odd = |one: &[User], other: &[User]| -> Vec<String> {
        one.iter().filter(|user| !other.contains(user)).map(|user| user.name.clone()).collect()
    };
    let mut names = odd(derived, committed);
    names.extend(odd(committed, derived));
    names.sort();
    names.dedup();
    names
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.differing_users.as_slice() {
            [] => f.write_str("the users match the catalogue"),
            names => write!(f, "the users differ from the catalogue in: {}", names.join(", ")),
        }
    }
}
