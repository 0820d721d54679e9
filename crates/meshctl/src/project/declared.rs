//! What a project declares in its two folders, with defaults for the files that it leaves out.

use std::collections::BTreeMap;

use super::Project;
use crate::base::json::read_json;
use crate::project::catalogue::Catalogue;
use crate::project::nats::{Config, Declaration, Users, folder};
use crate::project::permissions;

const DEFAULT_STREAM: &str = include_str!("../../../../nats/stream.json");
const DEFAULT_OPS_STREAM: &str = include_str!("../../../../nats/streams/OPS.json");

impl Project {
    /// Who publishes and consumes what; empty for a project that has no catalogue yet.
    ///
    /// # Errors
    /// A usage error when a file cannot be read.
    pub fn catalogue(&self) -> anyhow::Result<Catalogue> {
        if self.contracts.join("catalogue").is_dir() {
            Catalogue::read(&self.contracts)
        } else {
            Ok(Catalogue::default())
        }
    }

    /// Streams, consumers, buckets and users. Without `stream.json` the streams are the default ones. A service that
    /// `users.json` does not list gets the permissions that follow from the catalogue, and so does the operator.
    ///
    /// # Errors
    /// A usage error when a file cannot be read.
    pub fn declaration(&self) -> anyhow::Result<Declaration> {
        let (stream, users) = (self.nats.join("stream.json"), self.nats.join("users.json"));
        let mut side_streams = folder::side_streams(&self.nats.join("streams"))?;
        let stream: Config = if stream.is_file() {
            read_json(&stream)?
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
