//! `secrets`: the keys, NATS users and certificates of a mesh on Kubernetes.
//!
//! A folder holds all of them. Each subcommand changes the folder and prints everything in it as Kubernetes objects, so
//! applying the output never drops a user, and every subcommand can be repeated. None talks to a cluster.

mod certificates;
mod keyring;
mod objects;
mod renewal;
mod users;

use std::io::{IsTerminal, Write};
use std::path::PathBuf;

use anyhow::Context;
use clap::{Args, Subcommand, ValueEnum};

use crate::base::outcome::{Failure, Outcome};
use crate::client::selection::Selection;
use crate::commands::sync::no_project;
use crate::project::Project;
use keyring::{Keyring, Place};

/// The subcommands of `secrets`.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum Verb {
    /// Generate what the project's mesh lacks: keys of its services, the operator and the observer, and certificates for NATS
    Create {
        #[command(flatten)]
        folder: Folder,
        /// The namespace of the mesh and of the project's services
        #[arg(long, value_name = "NAME", value_parser = name)]
        namespace: String,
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
    /// Admit the services of a team's project, with the permissions that follow from its catalogue; repeat it when they change
    Admit {
        #[command(flatten)]
        folder: Folder,
        /// The namespace of the team's services
        #[arg(long, value_name = "NAME", value_parser = name)]
        namespace: String,
    },
    /// Replace a user's key, in three steps; let the cluster take up each before the next
    Rotate {
        #[command(flatten)]
        folder: Folder,
        /// The user
        user: String,
        /// The step
        step: Step,
    },
    /// Replace the certificates of NATS and their authority, in three steps; let the cluster take up each before the next
    Renew {
        #[command(flatten)]
        folder: Folder,
        /// The step
        step: Step,
    },
    /// Remove a user and its keys, and a service's deploy user with it
    Revoke {
        #[command(flatten)]
        folder: Folder,
        /// The user
        user: String,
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
pub(crate) enum Step {
    /// The new key or certificate is accepted beside the old one
    Add,
    /// The new one is used
    Switch,
    /// The old one is no longer accepted
    Finish,
}

/// A key of a Secret.
#[derive(Debug, Clone)]
pub(crate) struct Entry {
    secret: String,
    key: String,
}

impl Verb {
    pub(crate) fn run(self, selection: &Selection) -> anyhow::Result<Outcome> {
        if std::io::stdout().is_terminal() {
            return Err(Failure::usage(
                "the output holds private keys: pipe it to `kubectl apply --server-side --filename -`",
            ));
        }
        let keyring = self.change(selection)?;
        let list = serde_json::to_string_pretty(&objects::list(&keyring)?)?;
        writeln!(std::io::stdout(), "{list}").context("cannot write to standard output")?;
        Ok(Outcome::Yes)
    }

    fn change(self, selection: &Selection) -> anyhow::Result<Keyring> {
        match self {
            Self::Create { folder, namespace, nats_namespace, token, from_env } => {
                let project = Project::find_or_shop(selection.project_dir())?;
                let users = users::of_platform(&project, &namespace)?;
                let values = from_env.iter().map(Entry::variable).collect::<anyhow::Result<Vec<_>>>()?;
                let nats_namespace = nats_namespace.unwrap_or_else(|| namespace.clone());
                let place = Place { project: project.name, namespace, nats_namespace };
                let mut keyring = Keyring::open_or_start(folder.keys, place)?;
                certificates::create(&keyring.folder, &keyring.place.nats_namespace)?;
                token.iter().try_for_each(|entry| keyring.add_token(entry))?;
                from_env.iter().zip(values).try_for_each(|(entry, value)| keyring.set(entry, &value))?;
                keyring.admit(users)?;
                Ok(keyring)
            }
            Self::Admit { folder, namespace } => {
                let mut keyring = Keyring::open(folder.keys)?;
                keyring.admit(users::of_team(&selection.project()?.ok_or_else(no_project)?, &namespace)?)?;
                Ok(keyring)
            }
            Self::Rotate { folder, user, step } => {
                let keyring = Keyring::open(folder.keys)?;
                keyring.rotate(&user, step)?;
                Ok(keyring)
            }
            Self::Renew { folder, step } => {
                let keyring = Keyring::open(folder.keys)?;
                renewal::take(step, &keyring.folder, &keyring.place.nats_namespace)?;
                Ok(keyring)
            }
            Self::Revoke { folder, user } => {
                let mut keyring = Keyring::open(folder.keys)?;
                keyring.revoke(&user)?;
                Ok(keyring)
            }
            Self::Print { folder } => Keyring::open(folder.keys),
        }
    }
}

impl Entry {
    /// A variable, because a flag would show in the list of processes.
    fn variable(&self) -> anyhow::Result<String> {
        let Self { secret, key } = self;
        let value = std::env::var(key).ok().filter(|value| !value.is_empty());
        value.ok_or_else(|| Failure::usage(format!("--from-env {secret}/{key}: set the variable {key}")))
    }
}

/// The name of a namespace or a Secret.
fn name(text: &str) -> Result<String, String> {
    let is_allowed = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit() || letter == '-';
    if (1..=63).contains(&text.len()) && text.chars().all(is_allowed) && text.trim_matches('-') == text {
        return Ok(text.to_owned());
    }
    Err(format!("{text:?} is no name in Kubernetes: use up to 63 lower-case letters, digits and inner hyphens"))
}

fn entry(text: &str) -> Result<Entry, String> {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-_.".contains(letter);
    match text.split_once('/') {
        Some((secret, key)) if !key.is_empty() && !key.starts_with('.') && key.chars().all(is_allowed) => {
            Ok(Entry { secret: name(secret)?, key: key.to_owned() })
        }
        _ => Err("write SECRET/KEY, with letters, digits, -, _ and . in the key".to_owned()),
    }
}
