//! Starts the broker of a run: one nats-server, or a cluster of three that replicates the stream.

use std::ops::Deref;
use std::path::Path;

use anyhow::Context;
use testkit::{Nats, NatsCluster, NatsOptions};

/// The number of stream replicas, each on its own server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Copies {
    One,
    Three,
}

/// Dereferences to the server that clients connect to. In a cluster that is the stream leader, so that bare clients and the
/// relay have the same path to the stream.
pub(crate) enum Broker {
    One(Box<Nats>),
    Three { cluster: NatsCluster, leader: usize },
}

impl Broker {
    /// Starts the servers, and creates the stream declared in the folder `declared`.
    pub(crate) async fn start(copies: Copies, options: NatsOptions, declared: &Path) -> anyhow::Result<Self> {
        match copies {
            Copies::One => {
                let nats = Nats::start(options).await?;
                nats.apply(declared).await?;
                Ok(Self::One(Box::new(nats)))
            }
            Copies::Three => {
                let cluster = NatsCluster::start(3, options).await?;
                cluster.apply(declared).await?;
                let leader = cluster.stream_leader(mesh::STREAM).await?.context("the stream has no leader")?;
                Ok(Self::Three { cluster, leader })
            }
        }
    }
}

impl Deref for Broker {
    type Target = Nats;

    fn deref(&self) -> &Nats {
        match self {
            Self::One(nats) => nats,
            Self::Three { cluster, leader } => cluster.node(*leader),
        }
    }
}
