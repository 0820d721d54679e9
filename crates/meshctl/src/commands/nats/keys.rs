//! `nats keys`: generates each user's nkey. The seeds stay local, and the public keys go to the server.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Args;
use nkeys::KeyPair;
use serde::Serialize;

use crate::base::outcome::Outcome;
use crate::base::output::Format;
use crate::client::credentials::Credentials;
use crate::commands::streams::Folder;
use crate::declarations::Sources;

/// The arguments of `nats keys`.
#[derive(Debug, Clone, Args)]
pub struct Keys {
    /// The folder for the seeds, <USER>.nk, readable only by you; existing seeds are kept
    #[arg(value_name = "FOLDER")]
    seeds: PathBuf,
    /// Only this user, who need not be in users.json; may be repeated [default: all in users.json]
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
    public_keys: BTreeMap<String, [String; 1]>,
}

impl Keys {
    /// Whether flags say who the users are.
    pub(super) fn names_users(&self) -> bool {
        !self.user.is_empty() || self.folder.dir.is_some()
    }
}

/// Makes what is missing and prints the public keys.
///
/// # Errors
/// When a seed cannot be read or written.
pub(super) fn run(Keys { seeds, user, folder }: &Keys, sources: &Sources) -> anyhow::Result<Outcome> {
    let users = match user.as_slice() {
        [] => super::declaration(folder, sources)?.users.into_iter().map(|user| user.name).collect(),
        chosen => chosen.to_vec(),
    };
    // A file for Helm either way.
    Format::Json.print(&values(seeds, users)?)?;
    Ok(Outcome::Yes)
}

fn values(seeds: &Path, users: Vec<String>) -> anyhow::Result<Values> {
    fs::create_dir_all(seeds).with_context(|| format!("cannot make {}", seeds.display()))?;
    let key = |user: String| -> anyhow::Result<(String, [String; 1])> {
        let public = public_key(&seeds.join(format!("{user}.nk")))?;
        Ok((user, [public]))
    };
    let public_keys = users.into_iter().map(key).collect::<anyhow::Result<_>>()?;
    Ok(Values { authorization: Authorization { public_keys } })
}

/// The public key of the seed in `file`, which is made when there is none.
fn public_key(file: &Path) -> anyhow::Result<String> {
    if file.exists() {
        return Ok(Credentials::read(file)?.key.public_key());
    }
    let pair = KeyPair::new_user();
    let seed = pair.seed().context("cannot make a key")?;
    File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(file)
        .and_then(|mut out| writeln!(out, "{seed}"))
        .with_context(|| format!("cannot write {}", file.display()))?;
    Ok(pair.public_key())
}

impl fmt::Display for Values {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.authorization.public_keys.iter().try_for_each(|(user, [key])| writeln!(f, "{user} {key}"))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_seed_is_made_once_and_for_its_owner_alone() {
        let home = tempfile::tempdir().unwrap();
        let seeds = home.path().join("keys");
        let users = || vec!["orders".to_owned(), "operator".to_owned()];
        let first = values(&seeds, users()).unwrap();
        assert_eq!(values(&seeds, users()).unwrap(), first);
        let file = seeds.join("orders.nk");
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
        let seed = fs::read_to_string(&file).unwrap();
        let [public] = &first.authorization.public_keys["orders"];
        assert_eq!(KeyPair::from_seed(seed.trim()).unwrap().public_key(), *public);
        assert!(!serde_json::to_string(&first).unwrap().contains(seed.trim()));
    }

    #[test]
    fn a_file_that_is_no_seed_is_left_alone() {
        let home = tempfile::tempdir().unwrap();
        fs::write(home.path().join("orders.nk"), "mine\n").unwrap();
        let error = values(home.path(), vec!["orders".to_owned()]).unwrap_err().to_string();
        assert!(error.contains("orders.nk holds neither"), "{error}");
        assert_eq!(fs::read_to_string(home.path().join("orders.nk")).unwrap(), "mine\n");
    }
}
