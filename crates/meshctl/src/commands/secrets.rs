//! `secrets`: manages the keys, NATS users and certificates of a mesh.
//!
//! A folder holds all of them. Each subcommand changes the folder and prints everything in it as Kubernetes objects, so
//! applying the output never drops a user, and every subcommand can be repeated. None talks to a cluster. Each also writes the
//! files of a single nats-server, and for a mesh without Kubernetes that is all.

mod certificates;
mod keyring;
mod objects;
mod renewal;
mod server;
mod users;

use std::io::{IsTerminal, Write};
use std::path::PathBuf;

use anyhow::Context;
use clap::{Args, Subcommand, ValueEnum};
use cli_base::outcome::{Failure, Outcome};
use cli_base::output::say;
use client::selection::Selection;
use project::Project;
use scaffold::sync::no_project;
use serde::{Deserialize, Serialize};

pub(crate) use keyring::signing_secret;
use keyring::{Keyring, Place};

/// The subcommands of `secrets`.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum Verb {
    /// Generate what the project's mesh lacks: keys of its services, the operator and the observer, and certificates for NATS
    ///
    /// A service with a sidecar also gets the Secret NAME-signing, and a new folder gets the Secret observer-tokens.
    ///
    /// The certificates last ten years, and tokens are written to values/ in the folder. To use your own CA, first put ca.crt,
    /// server.crt and server.key into the folder, for the name nats.NAMESPACE.svc.
    ///
    /// Every subcommand prints all objects, and can be repeated. Repeat this one for a new service or bucket.
    ///
    /// Every subcommand also writes nats-server/ in the folder, with a whole configuration and the certificate for one server.
    /// Your edits of its section `jetstream`, such as `max_file_store`, stay.
    Create {
        #[command(flatten)]
        folder: Folder,
        /// The namespace of the mesh and of the project's services
        #[arg(long, value_name = "NAME", value_parser = name, required_unless_present = "host")]
        namespace: Option<String>,
        /// Without Kubernetes: the name or the IP address at which clients reach nats-server. No objects are printed
        #[arg(long, value_name = "HOST", value_parser = host, conflicts_with_all = ["namespace", "nats_namespace"])]
        host: Option<String>,
        /// The namespace of a NATS that is installed by its own chart, as the release `nats` [default: the mesh's]
        #[arg(long, value_name = "NAME", value_parser = name)]
        nats_namespace: Option<String>,
        /// Add a random token to a Secret; may be repeated
        #[arg(long, value_name = "SECRET/KEY", value_parser = entry)]
        token: Vec<Entry>,
        /// Add the value of the variable KEY to a Secret; may be repeated
        #[arg(long, value_name = "SECRET/KEY", value_parser = entry)]
        from_env: Vec<Entry>,
    },
    /// Add users for a team's services, with permissions derived from its catalogue, and a read-only user for the team
    ///
    /// Run it again for a new service or bucket.
    ///
    /// Give the team PROJECT-read-only.nk and ca.crt from the folder, for MESH_NATS_CREDS and MESH_NATS_CA. That key serves
    /// `contracts pull`, `check`, `graph` and `streams plan`. It sees declarations and the stream's subjects,
    /// which name the types of events but not their keys. It reads no event. With separate accounts, it can change nothing.
    /// Since it sees no heartbeats, its `streams plan` assumes that old replicas run for an hour after a deployment.
    ///
    /// Without Kubernetes, also give it SERVICE.nk, which runs a service, and SERVICE-deploy.nk, with which
    /// `streams apply --for-service SERVICE` can change only that service's consumer, buckets and declarations.
    Admit {
        #[command(flatten)]
        folder: Folder,
        /// The namespace of the team's services; required, unless the folder was created with --host
        #[arg(long, value_name = "NAME", value_parser = name)]
        namespace: Option<String>,
    },
    /// Replace a user's key, in three steps; wait until the cluster has picked up each step before the next
    Rotate {
        #[command(flatten)]
        folder: Folder,
        /// The user
        user: String,
        /// The step
        step: RotationStep,
    },
    /// Replace the NATS certificates and their CA, in three steps; wait until the cluster has picked up each step before the next
    ///
    /// This covers the certificates for clients and for routes, and works after they have expired. No pod restarts, and no
    /// connection is closed.
    ///
    /// With your own CA, first put ca.crt, server.crt and server.key into next/ in the folder; `add` refuses them if they would
    /// not work. A client with its own copy of ca.crt needs next/ca.crt appended before `switch`.
    Renew {
        #[command(flatten)]
        folder: Folder,
        /// The step
        step: RotationStep,
    },
    /// Remove a user and its keys; for a service, also remove its deploy user, and with a team's last one its read-only user
    Revoke {
        #[command(flatten)]
        folder: Folder,
        /// The user
        user: String,
    },
    /// Give each service its own NATS account, or all the same one; streams do not move with that, see docs/security.md
    Accounts {
        #[command(flatten)]
        folder: Folder,
        /// The layout
        accounts: Accounts,
    },
    /// Print the objects without changing anything
    Print {
        #[command(flatten)]
        folder: Folder,
    },
}

#[derive(Debug, Clone, Args)]
pub(crate) struct Folder {
    /// The folder with the keys, readable only by you; back it up like passwords
    #[arg(value_name = "FOLDER")]
    keys: PathBuf,
}

/// A step of a rotation. Servers and pods see a changed object at different times, so one step would lock a service out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum RotationStep {
    /// Accept the new key or certificate alongside the old one
    Add,
    /// Start using the new one
    Switch,
    /// Stop accepting the old one
    Finish,
}

/// How users are spread over NATS accounts. Streams belong to an account, so a folder keeps its layout until it is told otherwise.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Accounts {
    /// All users and streams are in the server's default account
    #[default]
    Shared,
    /// Each service has its own account, and the streams are in the account MESH
    Separate,
}

/// A key of a Secret.
#[derive(Debug, Clone)]
pub(crate) struct Entry {
    secret: String,
    key: String,
}

impl Verb {
    pub(crate) fn run(self, selection: &Selection) -> anyhow::Result<Outcome> {
        if std::io::stdout().is_terminal() && !self.is_without_kubernetes() {
            return Err(Failure::usage(
                "the output holds private keys: pipe it to `kubectl apply --server-side --filename -`",
            ));
        }
        let keyring = self.change(selection)?;
        keyring.check()?;
        let folder = server::write(&keyring)?;
        if keyring.place.host.is_some() {
            say(format_args!("copy {} to the server, and start or reload nats-server there", folder.display()));
            return Ok(Outcome::Yes);
        }
        let list = serde_json::to_string_pretty(&objects::list(&keyring)?)?;
        writeln!(std::io::stdout(), "{list}").context("cannot write to standard output")?;
        Ok(Outcome::Yes)
    }

    fn is_without_kubernetes(&self) -> bool {
        match self {
            Self::Create { host, .. } => host.is_some(),
            Self::Admit { folder, .. }
            | Self::Rotate { folder, .. }
            | Self::Renew { folder, .. }
            | Self::Revoke { folder, .. }
            | Self::Accounts { folder, .. }
            | Self::Print { folder } => Keyring::open(folder.keys.clone()).is_ok_and(|it| it.place.host.is_some()),
        }
    }

    fn change(self, selection: &Selection) -> anyhow::Result<Keyring> {
        match self {
            Self::Create { folder, namespace, host, nats_namespace, mut token, from_env } => {
                let project = Project::require(selection.project_dir())?;
                let namespace = namespace.unwrap_or_else(|| "default".to_owned());
                let users = users::of_platform(&project, &namespace)?;
                let values = from_env.iter().map(Entry::variable).collect::<anyhow::Result<Vec<_>>>()?;
                let nats_namespace = nats_namespace.unwrap_or_else(|| namespace.clone());
                let place = Place { project: project.name, namespace, nats_namespace, host };
                let mut keyring = Keyring::open_or_start(folder.keys, place)?;
                certificates::create(&keyring.folder, &keyring.place)?;
                // An installed mesh may have a Secret of this name that somebody has made by hand.
                if keyring.users.is_empty() {
                    let of_observer = |key: &str| Entry { secret: "observer-tokens".to_owned(), key: key.to_owned() };
                    token.extend(["viewers", "operators"].map(of_observer));
                }
                token.iter().try_for_each(|entry| keyring.add_token(entry))?;
                from_env.iter().zip(values).try_for_each(|(entry, value)| keyring.set(entry, &value))?;
                keyring.admit(users)?;
                Ok(keyring)
            }
            Self::Admit { folder, namespace } => {
                let mut keyring = Keyring::open(folder.keys)?;
                let has_host = keyring.place.host.is_some();
                let namespace = match namespace {
                    Some(namespace) => namespace,
                    None if has_host => keyring.place.namespace.clone(),
                    None => return Err(Failure::usage("name the namespace of the team's services with --namespace")),
                };
                let project = selection.project()?.ok_or_else(no_project)?;
                keyring.admit(users::of_team(&project, &namespace, has_host)?)?;
                Ok(keyring)
            }
            Self::Rotate { folder, user, step } => {
                let keyring = Keyring::open(folder.keys)?;
                keyring.rotate(&user, step)?;
                Ok(keyring)
            }
            Self::Renew { folder, step } => {
                let keyring = Keyring::open(folder.keys)?;
                renewal::take(step, &keyring.folder, &keyring.place)?;
                Ok(keyring)
            }
            Self::Revoke { folder, user } => {
                let mut keyring = Keyring::open(folder.keys)?;
                keyring.revoke(&user)?;
                Ok(keyring)
            }
            Self::Accounts { folder, accounts } => {
                let keyring = Keyring { accounts, ..Keyring::open(folder.keys)? };
                keyring.save()?;
                Ok(keyring)
            }
            Self::Print { folder } => Keyring::open(folder.keys),
        }
    }
}

impl Entry {
    /// Reads the value from an environment variable, because a flag would be visible in the process list.
    fn variable(&self) -> anyhow::Result<String> {
        let Self { secret, key } = self;
        let value = std::env::var(key).ok().filter(|value| !value.is_empty());
        value.ok_or_else(|| Failure::usage(format!("--from-env {secret}/{key}: set the variable {key}")))
    }
}

/// Validates the name of a namespace or a Secret.
fn name(text: &str) -> Result<String, String> {
    let is_allowed = |character: char| character.is_ascii_lowercase() || character.is_ascii_digit() || character == '-';
    if (1..=63).contains(&text.len()) && text.chars().all(is_allowed) && text.trim_matches('-') == text {
        return Ok(text.to_owned());
    }
    Err(format!("{text:?} is not a valid Kubernetes name: use up to 63 lower-case letters, digits and inner hyphens"))
}

fn host(text: &str) -> Result<String, String> {
    let is_valid = async_nats::rustls::pki_types::ServerName::try_from(text).is_ok();
    is_valid.then(|| text.to_owned()).ok_or_else(|| "write a host name or an IP address, without a port".to_owned())
}

fn entry(text: &str) -> Result<Entry, String> {
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || "-_.".contains(character);
    match text.split_once('/') {
        Some((secret, key)) if !key.is_empty() && !key.starts_with('.') && key.chars().all(is_allowed) => {
            Ok(Entry { secret: name(secret)?, key: key.to_owned() })
        }
        _ => Err("write SECRET/KEY, with letters, digits, -, _ and . in the key".to_owned()),
    }
}
