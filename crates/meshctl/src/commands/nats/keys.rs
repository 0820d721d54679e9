//! `nats keys`: generates each user's nkey. The seeds stay local, and the public keys go to the server.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};

use clap::Args;
use cli_base::outcome::Outcome;
use cli_base::output::Format;
use client::declarations::Sources;
use client::seeds::{Key, Seeds};
use deploy::Folder;
use serde::Serialize;

/// The arguments of `nats keys`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Keys {
    /// The folder for the seeds, <USER>.nk, readable only by you; existing seeds are kept
    #[arg(value_name = "FOLDER")]
    seeds: PathBuf,
    /// Only this user, which need not be in users.json; may be repeated [default: all users in users.json or with a seed in the
    /// folder]
    #[arg(long, value_name = "NAME")]
    user: Vec<String>,
    #[command(flatten)]
    folder: Folder,
}

/// Values of the chart `mesh`.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct Values {
    authorization: Authorization,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
struct Authorization {
    public_keys: BTreeMap<String, Vec<String>>,
}

impl Keys {
    /// Whether the flags define the users.
    pub(super) fn names_users(&self) -> bool {
        !self.user.is_empty() || self.folder.dir.is_some()
    }
}

/// Generates the missing seeds and prints the public keys.
///
/// # Errors
/// When a seed cannot be read or written.
pub(super) fn run(Keys { seeds, user, folder }: &Keys, sources: &Sources) -> anyhow::Result<Outcome> {
    let users = match user.as_slice() {
        [] => all_users(seeds, super::declaration(folder, sources)?.users.into_iter().map(|user| user.name))?,
        chosen => chosen.to_vec(),
    };
    // Always JSON, because the output is a Helm values file.
    Format::Json.print(&values(seeds, users)?)?;
    Ok(Outcome::Yes)
}

/// The declared users plus all that have a seed. The output replaces the server's users, so an omitted key would lock its user
/// out.
fn all_users(seeds: &Path, declared: impl Iterator<Item = String>) -> anyhow::Result<Vec<String>> {
    let mut users = if seeds.exists() { Seeds(seeds).users()? } else { BTreeSet::new() };
    users.extend(declared);
    Ok(users.into_iter().collect())
}

fn values(seeds: &Path, users: Vec<String>) -> anyhow::Result<Values> {
    let keys = |user: String| -> anyhow::Result<(String, Vec<String>)> {
        Seeds(seeds).create(&user, Key::Current)?;
        Seeds(seeds).public_keys(&user).map(|keys| (user, keys))
    };
    let public_keys = users.into_iter().map(keys).collect::<anyhow::Result<_>>()?;
    Ok(Values { authorization: Authorization { public_keys } })
}

impl fmt::Display for Values {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.authorization.public_keys.iter().try_for_each(|(user, keys)| writeln!(f, "{user} {}", keys.join(" ")))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use nkeys::KeyPair;

    use super::*;

    #[test]
    fn a_seed_is_generated_once_and_readable_only_by_its_owner() {
        let home = tempfile::tempdir().unwrap();
        let seeds = home.path().join("keys");
        let users = || vec!["orders".to_owned(), "operator".to_owned()];
        let first = values(&seeds, users()).unwrap();
        assert_eq!(values(&seeds, users()).unwrap(), first);
        let file = seeds.join("orders.nk");
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
        let seed = fs::read_to_string(&file).unwrap();
        let public = &first.authorization.public_keys["orders"][0];
        assert_eq!(KeyPair::from_seed(seed.trim()).unwrap().public_key(), *public);
        assert!(!serde_json::to_string(&first).unwrap().contains(seed.trim()));
    }

    #[test]
    fn every_key_of_the_folder_is_listed() {
        let home = tempfile::tempdir().unwrap();
        values(home.path(), vec!["loyalty".to_owned()]).unwrap();
        Seeds(home.path()).create("orders", Key::Next).unwrap();
        let users = all_users(home.path(), ["orders".to_owned()].into_iter()).unwrap();
        let keys = values(home.path(), users).unwrap().authorization.public_keys;
        let counted: Vec<_> = keys.iter().map(|(user, keys)| (user.as_str(), keys.len())).collect();
        assert_eq!(counted, [("loyalty", 1), ("orders", 2)]);
    }

    #[test]
    fn an_invalid_seed_file_is_not_overwritten() {
        let home = tempfile::tempdir().unwrap();
        fs::write(home.path().join("orders.nk"), "mine\n").unwrap();
        let error = values(home.path(), vec!["orders".to_owned()]).unwrap_err().to_string();
        assert!(error.contains("orders.nk hold neither"), "{error}");
        assert_eq!(fs::read_to_string(home.path().join("orders.nk")).unwrap(), "mine\n");
    }
}
