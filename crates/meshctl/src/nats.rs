//! `nats permissions`: who may do what, derived from the catalogue; `nats keys`: who they are.

mod keys;

use std::fmt;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use serde::Serialize;

use crate::catalogue::{Catalogue, read_json};
use crate::declaration::{Declaration, User, Users};
use crate::outcome::Outcome;
use crate::output::Format;
use crate::permissions;
use crate::streams::{self, Folder};

/// What to do with users.
#[derive(Debug, Clone, Subcommand)]
pub enum Verb {
    /// Prints nats/users.json as the catalogue asks for it: the least that each service needs
    Permissions(Permissions),
    /// Makes a key for each user that has none in a folder; prints the public keys as values of the chart `mesh`
    Keys(keys::Keys),
}

/// What to do with the result.
#[derive(Debug, Clone, Args)]
pub struct Permissions {
    /// Compare with this file instead, or with users.json of the folder; ends with 1 when it is different
    #[arg(long, value_name = "FILE", num_args = 0..=1)]
    check: Option<Option<PathBuf>>,
    /// A folder with the catalogue of services that are kept elsewhere: their users only, to be added to those of the mesh;
    /// several are read together [default: the catalogue that this program was built with]
    #[arg(long, value_name = "DIR")]
    catalogue: Vec<PathBuf>,
    /// Also allow the same in this JetStream domain, for users of a leaf node
    #[arg(long, value_name = "NAME", value_parser = nats_rules::Api::of_domain)]
    domain: Option<nats_rules::Api>,
    #[command(flatten)]
    folder: Folder,
}

/// Users of the file that are not as the catalogue asks.
#[derive(Debug, Serialize)]
struct Comparison {
    differing_users: Vec<String>,
}

/// Runs the verb.
///
/// # Errors
/// When the catalogue or the declaration cannot be read.
pub fn run(verb: Verb, format: Format) -> anyhow::Result<Outcome> {
    let Permissions { check, catalogue, domain, folder } = match verb {
        Verb::Permissions(permissions) => permissions,
        Verb::Keys(keys) => return keys::run(&keys),
    };
    let declaration = streams::load(folder.dir.as_deref())?;
    let mut users = derived(&catalogue, &declaration)?;
    permissions::extend_to_domain(&mut users, &domain.unwrap_or_default());
    let Some(committed) = check else {
        // A file for the server's operators either way.
        Format::Json.print(&users)?;
        return Ok(Outcome::Yes);
    };
    let committed = match committed {
        Some(file) => read_json::<Users>(&file)?.users,
        None => declaration.users,
    };
    let comparison = Comparison { differing_users: differing(&users.users, &committed) };
    format.print(&comparison)?;
    Ok(Outcome::from_answer(comparison.differing_users.is_empty()))
}

/// The users of a mesh, or of the services of these folders.
fn derived(catalogue: &[PathBuf], declaration: &Declaration) -> anyhow::Result<Users> {
    let services = Catalogue::load(catalogue)?.services;
    let buckets: Vec<String> = declaration.buckets.keys().cloned().collect();
    let mut users = permissions::users(&services, declaration.stream_name(), &buckets);
    // The operator comes with the mesh, once.
    users.users.retain(|user| catalogue.is_empty() || user.name != permissions::OPERATOR);
    Ok(users)
}

/// The names of users that are in one list only, or not the same in both.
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

impl fmt::Display for Users {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = self.users.iter().map(|user| user.name.as_str()).collect();
        f.write_str(&names.join("\n"))
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.differing_users.as_slice() {
            [] => f.write_str("the users are as the catalogue asks"),
            names => write!(f, "the users differ from the catalogue in: {}", names.join(", ")),
        }
    }
}
