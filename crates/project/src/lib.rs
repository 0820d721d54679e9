//! Reads a project: the folder with `mesh.toml`, and the services, contracts and NATS declarations that it names.
//!
//! Start at [`Project`]. [`programs`] builds or finds the programs of its services.
//! [`permissions`] and [`accounts`] derive what each NATS user may do from the [`catalogue`].
//!
//! This crate is a part of `meshctl`, and has no stable interface of its own.

pub mod accounts;
mod added;
pub mod catalogue;
pub mod connections;
pub mod contracts;
mod demo_body;
mod demo_headers;
mod demo_keys;
pub mod digest;
mod environment;
mod file;
pub mod language;
pub mod nats;
pub mod permissions;
pub mod programs;
pub mod source;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context;
use cli_base::json::read_json;
use cli_base::outcome::Failure;
use envelope::EventType;
use sagamesh_contracts::Roles;
use serde_json::Value;

use crate::contracts::folder::{ContractFolder, SchemaFile};
use catalogue::Catalogue;
pub use file::{Demo, DemoRequest};
use nats::{Config, Declaration, Users, folder};

/// The file that makes a folder a project.
pub const FILE: &str = "mesh.toml";

const DEFAULT_STREAM: &str = include_str!("../nats/stream.json");
const DEFAULT_OPS_STREAM: &str = include_str!("../nats/streams/OPS.json");

/// A project. Its paths are absolute.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Project {
    /// The folder with `mesh.toml`.
    pub root: PathBuf,
    /// Its name.
    pub name: String,
    /// The folder with `schemas/`, `catalogue/` and `flows.json`.
    pub contracts: PathBuf,
    /// The folder with `stream.json`, `consumers/`, `buckets/` and `users.json`.
    pub nats: PathBuf,
    /// Its services, sorted by name.
    pub services: Vec<Service>,
    /// The configuration of `meshctl demo`.
    pub demo: Demo,
    /// The projects that [`Project::with`] has added. Their services are among `services` too.
    pub added: Vec<Project>,
}

/// One service of a project.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Service {
    /// The domain of its events, its NATS user, its durable consumer and its database.
    pub name: String,
    /// How it is run.
    pub program: Program,
    /// The port that its first replica gets when that is free.
    pub port: Option<u16>,
    /// Whether it gets a database.
    pub database: bool,
    /// Whether `meshctl sidecar` runs beside it, because it publishes through SQL.
    pub relay: bool,
    /// The file with the subscribers to which `meshctl sidecar` posts events.
    pub subscribers: Option<PathBuf>,
    /// The command that writes the description of a program on a library. `sync` then generates `subscribers`.
    pub describe: Option<Vec<String>>,
    /// The module that `sync` generates, with the types of the events that are published outside `directory`.
    pub types: Option<PathBuf>,
    /// The working directory of its commands.
    pub directory: PathBuf,
    /// The command that installs its dependencies and builds it, unless Cargo does.
    pub build: Option<Vec<String>>,
    /// The sizes of its pools, if it limits its database connections.
    pub pools: Option<connections::Pools>,
    /// Its environment variables under `dev` and in sandboxes.
    pub env: BTreeMap<String, String>,
    /// Variables that override `env` in a replay.
    pub replay_env: BTreeMap<String, String>,
}

/// The program that runs a service.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Program {
    /// A binary of the project's Cargo workspace, by name.
    Cargo(String),
    /// Any program, started in the service's directory.
    Command {
        /// The program and its arguments.
        serve: Vec<String>,
        /// The command that migrates its database, if any.
        migrate: Option<Vec<String>>,
    },
}

impl Project {
    /// The project in the chosen folder, else the one that the working directory is in.
    ///
    /// # Errors
    /// A usage error when the chosen folder has no `mesh.toml`, or the file has a mistake.
    pub fn find(chosen: Option<&Path>) -> anyhow::Result<Option<Self>> {
        if let Some(chosen) = chosen {
            return Self::load(chosen).map(Some);
        }
        let here = std::env::current_dir().context("cannot find the working directory")?;
        here.ancestors().find(|folder| folder.join(FILE).is_file()).map(Self::load).transpose()
    }

    /// Like [`Project::find`], for a command that needs a project.
    ///
    /// # Errors
    /// As [`Project::find`], and a usage error when there is none.
    pub fn require(chosen: Option<&Path>) -> anyhow::Result<Self> {
        Self::find(chosen)?.ok_or_else(|| {
            Failure::usage(format!(
                "there is no {FILE} here or above: name a project with --project, or make one with `meshctl init`"
            ))
        })
    }

    /// Reads the project in a folder.
    ///
    /// # Errors
    /// A usage error that names file and line.
    pub fn load(folder: &Path) -> anyhow::Result<Self> {
        let path = folder.join(FILE);
        let unreadable = |error: std::io::Error| Failure::usage(format!("cannot read {}: {error}", path.display()));
        let bytes = std::fs::read(&path).map_err(unreadable)?;
        Self::parse(&bytes, &folder.canonicalize().map_err(unreadable)?, &path)
    }

    /// The project that the file `path` with these contents makes of `root`.
    pub fn parse(bytes: &[u8], root: &Path, path: &Path) -> anyhow::Result<Self> {
        file::parse(bytes, root).map_err(|mistake| Failure::usage(format!("{}:{mistake}", path.display())))
    }

    /// The service of this name.
    ///
    /// # Errors
    /// A usage error that lists the services.
    pub fn service(&self, name: &str) -> anyhow::Result<&Service> {
        self.services.iter().find(|service| service.name == name).ok_or_else(|| {
            let names: Vec<&str> = self.service_names().collect();
            Failure::usage(format!("{} has no service `{name}`; its services are {}", self.name, names.join(", ")))
        })
    }

    /// The names of the project's services.
    pub fn service_names(&self) -> impl Iterator<Item = &str> {
        self.services.iter().map(|service| service.name.as_str())
    }

    /// The services that are built on the library for TypeScript or Python.
    pub fn library_services(&self) -> impl Iterator<Item = &Service> {
        self.services.iter().filter(|service| service.describe.is_some())
    }

    /// The project without these services.
    ///
    /// # Errors
    /// As [`Project::service`].
    pub fn without(mut self, names: &[String]) -> anyhow::Result<Self> {
        names.iter().try_for_each(|name| self.service(name).map(drop))?;
        self.services.retain(|service| !names.contains(&service.name));
        for other in &mut self.added {
            other.services.retain(|service| !names.contains(&service.name));
        }
        Ok(self)
    }

    /// The events that each service publishes and consumes; empty for a project that has no catalogue yet.
    ///
    /// # Errors
    /// A usage error when a file cannot be read.
    pub fn catalogue(&self) -> anyhow::Result<Catalogue> {
        let mut all = self.own_catalogue()?;
        for other in &self.added {
            let Catalogue { mut services, mut flows } = other.catalogue()?;
            // A project may hold a copy of another's entry, and the original counts.
            all.services.retain(|entry| other.service(&entry.service).is_err());
            services.retain(|entry| all.services.iter().all(|known| known.service != entry.service));
            flows.retain(|flow| !all.flows.contains(flow));
            all.services.extend(services);
            all.flows.extend(flows);
        }
        Ok(all)
    }

    fn own_catalogue(&self) -> anyhow::Result<Catalogue> {
        if self.contracts.join("catalogue").is_dir() {
            Catalogue::read(&self.contracts)
        } else {
            Ok(Catalogue::default())
        }
    }

    /// The marks of its events and the routes of its actions; empty for a project that has no `roles.json`.
    ///
    /// # Errors
    /// A usage error when the file cannot be read.
    pub fn roles(&self) -> anyhow::Result<Roles> {
        let mut all = Roles::default();
        for member in self.members() {
            all.merge(catalogue::roles(&member.contracts)?);
        }
        Ok(all)
    }

    /// The schemas of its events, with the revisions of each from the oldest to the newest.
    pub fn schemas(&self) -> anyhow::Result<Vec<SchemaFile>> {
        let mut all = Vec::new();
        for member in self.members().filter(|member| member.contracts.join("schemas").is_dir()) {
            all.extend(ContractFolder::read(&member.contracts)?.schemas);
        }
        Ok(all)
    }

    /// Its needs that are copies of another team's schema, and so name the event's key and roles.
    pub fn copied_schemas(&self) -> anyhow::Result<Vec<(EventType, Value)>> {
        let mut copies = Vec::new();
        let needs = self.own_catalogue()?.services.into_iter().flat_map(|entry| entry.needs.into_values());
        for path in needs.map(|file| self.contracts.join(file)).filter(|path| path.is_file()) {
            let schema: Value = read_json(&path)?;
            let event_type = schema["x-event"]["type"].as_str().and_then(|name| name.parse::<EventType>().ok());
            copies.extend(event_type.map(|event_type| (event_type, schema)));
        }
        Ok(copies)
    }

    /// Streams, consumers, buckets and users. Without `stream.json` the streams are the default ones. A service that
    /// `users.json` does not list gets the permissions that follow from the catalogue, and so does the operator.
    ///
    /// # Errors
    /// A usage error when a file cannot be read.
    pub fn declaration(&self) -> anyhow::Result<Declaration> {
        let stream = self.nats.join("stream.json");
        let users = self.nats.join("users.json");
        let mut side_streams = folder::side_streams(&self.nats.join("streams"))?;
        let stream: Config = if stream.is_file() {
            nats::config::read(&stream)?
        } else {
            side_streams.entry("OPS".to_owned()).or_insert(serde_json::from_str(DEFAULT_OPS_STREAM)?);
            serde_json::from_str(DEFAULT_STREAM)?
        };
        let mut declaration = Declaration {
            stream,
            side_streams,
            consumers: folder::consumers(&self.nats.join("consumers"))?,
            buckets: folder::buckets(&self.nats.join("buckets"))?,
            users: if users.is_file() { read_json::<Users>(&users)?.users } else { Vec::new() },
        };
        self.added.iter().try_for_each(|other| declaration.include(other))?;
        self.add_missing_users(&mut declaration)?;
        Ok(declaration)
    }

    fn add_missing_users(&self, declaration: &mut Declaration) -> anyhow::Result<()> {
        let listed = self.catalogue()?.services.into_iter().map(|entry| (entry.service.clone(), entry));
        let mut entries: BTreeMap<_, _> = listed.collect();
        for service in &self.services {
            entries.entry(service.name.clone()).or_default().service.clone_from(&service.name);
        }
        let entries: Vec<_> = entries.into_values().collect();
        let buckets: Vec<String> = declaration.buckets.keys().cloned().collect();
        for user in permissions::users(&entries, declaration.stream_name(), &buckets).users {
            if !declaration.users.iter().any(|listed| listed.name == user.name) {
                declaration.users.push(user);
            }
        }
        Ok(())
    }
}

impl Service {
    /// Whether it is known to listen on `MESH_LISTEN`, so that a start can wait for it.
    pub fn serves_http(&self) -> bool {
        self.port.is_some() || self.subscribers.is_some() || matches!(self.program, Program::Cargo(_))
    }
}

#[cfg(test)]
mod tests;
