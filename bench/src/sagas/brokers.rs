//! Starts the NATS servers of a trial.

use std::time::Duration;

use async_nats::jetstream;
use testkit::{Nats, NatsCluster, NatsOptions, wait};

use super::databases::BUSINESS;
use super::kind::Kind;

const CLUSTER_SIZE: usize = 3;
const REPLICATED_WITHIN: Duration = Duration::from_secs(60);

pub(super) enum Brokers {
    One(Box<Nats>),
    Cluster(NatsCluster),
}

impl Brokers {
    pub(super) async fn start(system: Kind, options: NatsOptions) -> anyhow::Result<Self> {
        Ok(match system {
            Kind::MeshCluster => Self::Cluster(NatsCluster::start(CLUSTER_SIZE, options).await?),
            _ => Self::One(Box::new(Nats::start(options).await?)),
        })
    }

    pub(super) fn all(&self) -> &[Nats] {
        match self {
            Self::One(server) => std::slice::from_ref(server),
            Self::Cluster(cluster) => cluster.nodes(),
        }
    }

    pub(super) fn first(&self) -> &Nats {
        &self.all()[0]
    }

    pub(super) fn url(&self) -> String {
        self.all().iter().map(Nats::url).collect::<Vec<_>>().join(",")
    }

    /// Gives the stream and its consumers a replica on each server of a cluster, and waits until all have caught up.
    pub(super) async fn replicate(&self, jetstream: &jetstream::Context) -> anyhow::Result<()> {
        let Self::Cluster(_) = self else { return Ok(()) };
        let config = jetstream.get_stream(mesh::STREAM).await?.cached_info().config.clone();
        jetstream.update_stream(jetstream::stream::Config { num_replicas: CLUSTER_SIZE, ..config }).await?;
        let replicated = wait::until("a replica on each server", REPLICATED_WITHIN, || async {
            let stream = jetstream.get_stream(mesh::STREAM).await?;
            let mut groups = vec![stream.cached_info().cluster.clone()];
            for service in BUSINESS {
                groups.push(stream.consumer_info(service).await?.cluster);
            }
            let followers = groups.iter().flatten().flat_map(|group| &group.replicas).filter(|peer| peer.current);
            anyhow::ensure!(followers.count() == groups.len() * (CLUSTER_SIZE - 1), "the replicas are {groups:?}");
            Ok(())
        });
        Ok(replicated.await?)
    }
}
