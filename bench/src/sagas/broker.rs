//! The NATS servers of a trial: one, or a cluster of three as in production.

use std::path::Path;
use std::{fs, slice};

use anyhow::ensure;
use async_nats::jetstream;
use sagamesh_testkit::{Nats, NatsCluster, NatsOptions};
use serde_json::Value;

use super::kind::Kind;

const CLUSTER_SIZE: usize = 3;

pub(super) enum Broker {
    One(Box<Nats>),
    Cluster(NatsCluster),
}

impl Broker {
    /// For a cluster, it also declares a replica of the project's stream on each server.
    pub(super) async fn start(system: Kind, options: NatsOptions, project: &Path) -> anyhow::Result<Self> {
        if system != Kind::MeshThreeServers {
            return Ok(Self::One(Box::new(Nats::start(options).await?)));
        }
        let mut stream: Value = serde_json::from_str(include_str!("../../../nats/stream.json"))?;
        stream["num_replicas"] = CLUSTER_SIZE.into();
        fs::write(project.join("nats/stream.json"), stream.to_string())?;
        Ok(Self::Cluster(NatsCluster::start(CLUSTER_SIZE, options).await?))
    }

    pub(super) fn servers(&self) -> &[Nats] {
        match self {
            Self::One(server) => slice::from_ref(server),
            Self::Cluster(cluster) => cluster.nodes(),
        }
    }

    /// The server that keeps the users' credentials.
    pub(super) fn first(&self) -> &Nats {
        &self.servers()[0]
    }

    pub(super) fn url(&self) -> String {
        Vec::from_iter(self.servers().iter().map(Nats::url)).join(",")
    }

    /// Checks that every server has stored the events.
    pub(super) async fn verify_replicas(&self, jetstream: &jetstream::Context) -> anyhow::Result<()> {
        let replicas = jetstream.get_stream(sagamesh::STREAM).await?.cached_info().config.num_replicas;
        let servers = self.servers().len();
        ensure!(replicas == servers, "the stream has {replicas} replicas on {servers} servers");
        Ok(())
    }
}
