//! The shop's broker: one nats-server, or a cluster of three.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, anyhow};
use async_nats::jetstream;
use futures_util::future::{join_all, try_join_all};
use sagamesh_testkit::{Nats, NatsCluster, NatsOptions, wait};

const STREAM: &str = "EVT";
/// The number of nodes in a cluster.
const NODES: usize = 3;
/// How long an election may take, with other shops on the same two cores.
const LEADER_LIMIT: Duration = Duration::from_secs(60);

/// The NATS deployment that carries a shop's events.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "a shop has one")]
pub enum Broker {
    /// One server.
    Alone(Nats),
    /// A cluster of three servers.
    Cluster(NatsCluster),
}

impl Broker {
    pub(super) async fn start(options: NatsOptions, clustered: bool) -> Result<Broker> {
        Ok(if clustered {
            Broker::Cluster(NatsCluster::start(NODES, options.linked()).await?)
        } else {
            Broker::Alone(Nats::start(options).await?)
        })
    }

    /// Every server.
    #[must_use]
    pub fn nodes(&self) -> &[Nats] {
        match self {
            Broker::Alone(nats) => std::slice::from_ref(nats),
            Broker::Cluster(cluster) => cluster.nodes(),
        }
    }

    /// A running server, or the first server if none is running.
    #[must_use]
    pub fn entry(&self) -> &Nats {
        let nodes = self.nodes();
        // There is at least one.
        nodes.iter().find(|node| node.process().is_running()).unwrap_or(&nodes[0])
    }

    /// The cluster.
    ///
    /// # Errors
    /// When there is only one server.
    pub fn cluster(&self) -> Result<&NatsCluster> {
        match self {
            Broker::Alone(_) => Err(anyhow!("the shop of this test has only one nats-server")),
            Broker::Cluster(cluster) => Ok(cluster),
        }
    }

    /// Kills every server at once with SIGKILL.
    pub async fn kill9(&self) {
        join_all(self.nodes().iter().map(Nats::kill9)).await;
    }

    /// Stops every server at once.
    ///
    /// # Errors
    /// When a server does not exit.
    pub async fn term(&self) -> Result<()> {
        Ok(try_join_all(self.nodes().iter().map(Nats::term)).await.map(drop)?)
    }

    /// Restarts all servers at once, and waits until the cluster has formed.
    ///
    /// # Errors
    /// When one does not start.
    pub async fn restart(&self) -> Result<()> {
        try_join_all(self.nodes().iter().map(Nats::restart)).await?;
        self.ready().await
    }

    /// Waits until the running servers have formed a cluster and the stream has a leader.
    ///
    /// # Errors
    /// When that takes too long.
    pub async fn ready(&self) -> Result<()> {
        match self {
            Broker::Alone(_) => Ok(()),
            Broker::Cluster(cluster) => {
                cluster.ready().await?;
                // The stream's replicas elect their own leader.
                let jetstream = jetstream::new(self.entry().admin().await?);
                let leads =
                    || async { jetstream.get_stream(STREAM).await.map(drop).map_err(|error| error.to_string()) };
                Ok(wait::until("a leader of the stream", LEADER_LIMIT, leads).await?)
            }
        }
    }

    /// The URLs of all servers, separated by commas.
    pub(super) fn url(&self) -> String {
        self.nodes().iter().map(Nats::url).collect::<Vec<_>>().join(",")
    }

    pub(super) async fn apply(&self, directory: &Path) -> sagamesh_testkit::Result<()> {
        match self {
            Broker::Alone(nats) => nats.apply(directory).await,
            Broker::Cluster(cluster) => cluster.apply(directory).await,
        }
    }
}
