//! Manages the key folder: `mesh.json` with the admitted users, their seeds, the certificates, `signing/<SERVICE>`
//! and `values/<SECRET>/<KEY>`.

use std::collections::BTreeMap;
use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cli_base::json;
use cli_base::outcome::Failure;
use client::seeds::{Key, Seeds, write_private};
use project::permissions::{self, OPERATOR};
use serde::{Deserialize, Serialize};

use super::users::{Admitted, read_only_name};
use super::{Accounts, Entry, RotationStep};

const FILE: &str = "mesh.json";
const VALUES: &str = "values";
const SIGNING: &str = "signing";

/// The contents of a Secret by key.
pub(super) type Data = BTreeMap<String, Vec<u8>>;

/// Identifies the mesh that a folder belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Place {
    pub(super) project: String,
    pub(super) namespace: String,
    pub(super) nats_namespace: String,
    /// The address of NATS, for a mesh without Kubernetes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) host: Option<String>,
}

impl Place {
    /// The name by which clients reach NATS.
    pub(super) fn server_name(&self) -> String {
        self.host.clone().unwrap_or_else(|| format!("nats.{}.svc", self.nats_namespace))
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Keyring {
    #[serde(skip)]
    pub(super) folder: PathBuf,
    #[serde(flatten)]
    pub(super) place: Place,
    #[serde(default)]
    pub(super) accounts: Accounts,
    pub(super) users: Vec<Admitted>,
}

impl Keyring {
    /// Opens an existing folder. Only `create` makes a new one: otherwise a mistyped path would replace the keys of the whole
    /// mesh.
    pub(super) fn open(folder: PathBuf) -> anyhow::Result<Self> {
        let file = folder.join(FILE);
        if !file.exists() {
            return Err(Failure::usage(format!(
                "there is no {}: name the folder of `meshctl secrets create`",
                file.display()
            )));
        }
        Ok(Self { folder, ..json::read_json(&file)? })
    }

    pub(super) fn open_or_start(folder: PathBuf, place: Place) -> anyhow::Result<Self> {
        if !folder.join(FILE).exists() {
            // Keys of `meshctl nats keys` belong to a mesh that may have streams in the shared account.
            let has_keys = folder.is_dir() && !Seeds(&folder).users()?.is_empty();
            let accounts = if has_keys { Accounts::Shared } else { Accounts::Separate };
            return Ok(Self { folder, place, accounts, users: Vec::new() });
        }
        let keyring = Self::open(folder)?;
        if keyring.place == place {
            return Ok(keyring);
        }
        let Place { project, namespace, nats_namespace, host } = &keyring.place;
        let place = match host {
            Some(host) => format!("with NATS at {host}"),
            None => format!("in the namespace {namespace}, with NATS in {nats_namespace}"),
        };
        Err(Failure::usage(format!(
            "{} is for the project {project} {place}: give another mesh its own folder",
            keyring.folder.display()
        )))
    }

    pub(super) fn seeds(&self) -> Seeds<'_> {
        Seeds(&self.folder)
    }

    /// The file with the Standard Webhooks secret of a service's sidecar.
    pub(super) fn signing_file(&self, service: &str) -> PathBuf {
        self.folder.join(SIGNING).join(service)
    }

    /// Adds users, and updates the permissions of known ones. Only `revoke` removes one.
    pub(super) fn admit(&mut self, users: Vec<Admitted>) -> anyhow::Result<()> {
        for known in &self.users {
            let Admitted { name, project, namespace, .. } = known;
            if users.iter().any(|user| user.name == *name && (&user.project, &user.namespace) != (project, namespace)) {
                return Err(Failure::usage(format!(
                    "the user {name} belongs to the project {project} in the namespace {namespace}: rename the service, or revoke that user"
                )));
            }
        }
        for user in users {
            let signing = self.signing_file(&user.name);
            if user.signs && !signing.exists() {
                write_private(&signing, signing_secret()?.as_bytes())?;
            }
            if let Some(known) = self.users.iter_mut().find(|known| known.name == user.name) {
                *known = user;
            } else {
                self.seeds().create(&user.name, Key::Current)?;
                self.users.push(user);
            }
        }
        self.save()
    }

    pub(super) fn revoke(&mut self, user: &str) -> anyhow::Result<()> {
        self.has(user)?;
        if user == OPERATOR {
            return Err(Failure::usage("a mesh needs its operator: rotate the key instead"));
        }
        let mut names = vec![user.to_owned(), permissions::deploy_user(user)];
        // A team's read-only user goes with its last service.
        if let Some(Admitted { project, .. }) = self.users.iter().find(|known| known.name == user) {
            let mut left = self.users.iter().filter(|known| known.project == *project && !names.contains(&known.name));
            if left.all(|known| known.name == read_only_name(project)) {
                names.push(read_only_name(project));
            }
        }
        for name in names {
            let signing = Some(self.signing_file(&name)).filter(|file| file.exists());
            self.seeds().files(&name).iter().chain(&signing).try_for_each(|file| remove(file))?;
            self.users.retain(|known| known.name != name);
        }
        self.save()
    }

    /// Performs one step of a key rotation. The last step can be repeated, since its output may not have been applied.
    pub(super) fn rotate(&self, user: &str, step: RotationStep) -> anyhow::Result<()> {
        self.has(user)?;
        let [current, next, old] = [Key::Current, Key::Next, Key::Old].map(|key| self.seeds().file(user, key));
        let due = match (step, next.exists(), old.exists()) {
            (RotationStep::Add, _, false) => return self.seeds().create(user, Key::Next),
            (RotationStep::Switch, true, _) => {
                if current.exists() {
                    rename(&current, &old)?;
                }
                return rename(&next, &current);
            }
            (RotationStep::Finish, false, true) => return remove(&old),
            (RotationStep::Switch, false, true) | (RotationStep::Finish, false, false) => return Ok(()),
            (RotationStep::Add, _, true) => "finish",
            (RotationStep::Switch, false, false) => "add",
            (RotationStep::Finish, true, _) => "switch",
        };
        Err(Failure::usage(format!("the next step for the key of {user} is `{due}`")))
    }

    fn has(&self, user: &str) -> anyhow::Result<()> {
        let names: Vec<&str> = self.users.iter().map(|known| known.name.as_str()).collect();
        if names.contains(&user) {
            return Ok(());
        }
        Err(Failure::usage(format!(
            "{} has no user `{user}`; its users are {}",
            self.folder.display(),
            names.join(", ")
        )))
    }

    /// Checks that users and seeds match, so that applying the output locks no user out.
    pub(super) fn check(&self) -> anyhow::Result<()> {
        for Admitted { name, .. } in &self.users {
            let file = self.seeds().file(name, Key::Current);
            if !file.exists() {
                return Err(Failure::usage(format!(
                    "the user {name} has no key: restore {}, or revoke the user and admit it again",
                    file.display()
                )));
            }
        }
        match self.seeds().users()?.iter().find(|name| self.has(name).is_err()) {
            Some(name) => Err(Failure::usage(format!(
                "{} has a key for {name}, which is not a user: admit its project, or move the key away",
                self.folder.display()
            ))),
            None => Ok(()),
        }
    }

    /// Generates a random token, unless the entry has a value.
    pub(super) fn add_token(&self, entry: &Entry) -> anyhow::Result<()> {
        if self.file_of(entry).exists() {
            return Ok(());
        }
        self.set(entry, &hex::encode(random()?))
    }

    pub(super) fn set(&self, entry: &Entry, value: &str) -> anyhow::Result<()> {
        write_private(&self.file_of(entry), value.as_bytes())
    }

    fn file_of(&self, Entry { secret, key }: &Entry) -> PathBuf {
        self.folder.join(VALUES).join(secret).join(key)
    }

    /// The Secrets of `--token` and `--from-env`, by name.
    pub(super) fn values(&self) -> anyhow::Result<BTreeMap<String, Data>> {
        let data = |secret: &Path| -> anyhow::Result<Data> {
            visible(secret)?.into_iter().map(|(key, file)| Ok((key, json::read_bytes(&file)?))).collect()
        };
        visible(&self.folder.join(VALUES))?.into_iter().map(|(name, secret)| Ok((name, data(&secret)?))).collect()
    }

    pub(super) fn save(&self) -> anyhow::Result<()> {
        write_private(&self.folder.join(FILE), format!("{}\n", serde_json::to_string_pretty(self)?).as_bytes())
    }
}

/// A new secret with which a sidecar signs its requests.
pub(crate) fn signing_secret() -> anyhow::Result<String> {
    Ok(format!("whsec_{}", STANDARD.encode(random()?)))
}

fn random() -> anyhow::Result<[u8; 32]> {
    let mut bytes = [0; 32];
    let read = fs::File::open("/dev/urandom").and_then(|mut source| source.read_exact(&mut bytes));
    read.context("cannot generate a secret").map(|()| bytes)
}

/// Lists a folder's entries with their names, skipping the hidden and backup files of editors and file managers.
fn visible(folder: &Path) -> anyhow::Result<Vec<(String, PathBuf)>> {
    let entries = if folder.is_dir() { json::entries(folder)? } else { Vec::new() };
    let named = entries.into_iter().filter_map(|path| Some((path.file_name()?.to_str()?.to_owned(), path)));
    Ok(named.filter(|(name, _)| !name.starts_with('.') && !name.ends_with('~')).collect())
}

fn rename(from: &Path, to: &Path) -> anyhow::Result<()> {
    fs::rename(from, to).with_context(|| format!("cannot rename {}", from.display()))
}

fn remove(file: &Path) -> anyhow::Result<()> {
    fs::remove_file(file).with_context(|| format!("cannot remove {}", file.display()))
}
