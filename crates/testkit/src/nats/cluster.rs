//! Three nats-servers that replicate to each other.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_nats::{Client, RequestError, RequestErrorKind};

use super::apply::Applied;
use super::links::Links;
use super::routes::Routes;
use super::{Launcher, Nats, NatsOptions, apply, disk, keys, program};
use crate::error::{Error, Result};
use crate::port::Port;
use crate::scratch::Home;
use crate::wait;

/// The timeout for a cluster to elect a meta leader and for every node to follow it.
const QUORUM_LIMIT: Duration = Duration::from_secs(60);

/// A cluster of nats-servers on 127.0.0.1 with the same users. Each node can be stopped, killed and restarted.
///
/// ```no_run
/// # async fn example() -> sagamesh_testkit::Result<()> {
/// use sagamesh_testkit::{NatsCluster, NatsOptions};
///
/// let cluster = NatsCluster::start(3, NatsOptions::new()).await?;
/// cluster.apply("nats").await?; // with three replicas
/// cluster.node(0).kill9().await;
/// cluster.node(0).restart().await?;
/// cluster.ready().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct NatsCluster {
    nodes: Vec<Nats>,
    links: Links,
}

impl NatsCluster {
    /// Starts `size` nodes and waits until streams with as many replicas can be created.
    ///
    /// # Errors
    /// Those of [`Nats::start`].
    pub async fn start(size: usize, options: NatsOptions) -> Result<NatsCluster> {
        let program = program(&options).await?;
        let ports = (0..size).map(|_| Port::reserve()).collect::<Result<Vec<Port>>>()?;
        let links = if options.linked { Links::between(&ports).await? } else { Links::default() };
        let peers: Vec<u16> = ports.iter().map(Port::number).collect();
        let mut nodes: Vec<Nats> = Vec::with_capacity(size);
        for (index, port) in ports.into_iter().enumerate() {
            let name = format!("nats-{index}");
            let given = options.home.as_ref().map(|home| home.join(&name));
            let home = Home::open(given.as_deref(), &name, options.in_memory)?;
            // A user is the same on every node: the first keeps the keys.
            let identities = match nodes.first() {
                Some(first) => first.launcher.identities.clone(),
                None => keys::identities(&options.users, &home.path().join("keys"), None)?,
            };
            let peers = if options.linked { links.peers_of(index) } else { peers.clone() };
            let launcher = Launcher {
                name,
                program: program.clone(),
                port: Port::reserve()?,
                monitor_port: Port::reserve()?,
                routes: Some(Routes { port, peers, advertised: links.advertised() }),
                identities,
                default_sync: options.default_sync,
                tls: None,
                settings: Mutex::new(options.settings.clone()),
                disk: disk(&options, &home).await?,
                advertised: options.advertised.clone(),
                home,
            };
            // Do not wait here: no node is ready until there is a quorum.
            let server = Mutex::new(Arc::new(launcher.spawn()?));
            nodes.push(Nats { server, launcher });
        }
        let cluster = NatsCluster { nodes, links };
        cluster.ready().await?;
        Ok(cluster)
    }

    /// Waits until every node that runs answers, they agree on a leader of the metadata, and all of them follow it.
    ///
    /// # Errors
    /// [`Error::TimedOut`](crate::Error::TimedOut) with what was missing.
    pub async fn ready(&self) -> Result<()> {
        let running = || self.nodes.iter().filter(|node| node.process().is_running());
        for node in running() {
            node.launcher.ready(&node.process()).await?;
        }
        let awaited = format!("{} nodes that follow one leader", running().count());
        wait::until(&awaited, QUORUM_LIMIT, || async {
            let mut leaders = Vec::new();
            for node in running() {
                let state = node.monitor("/jsz").await.map_err(|error| format!("{}: {error:?}", node.launcher.name))?;
                leaders.push(state["meta_cluster"]["leader"].as_str().unwrap_or("nobody").to_owned());
            }
            let leader = leaders.first().cloned().unwrap_or_default();
            if leader == "nobody" || leaders.iter().any(|other| *other != leader) {
                return Err(format!("the nodes name as leader: {}", leaders.join(", ")));
            }
            let behind = self.behind(&leader).await?;
            if behind.is_empty() { Ok(()) } else { Err(format!("{} have not caught up", behind.join(", "))) }
        })
        .await?;
        Ok(())
    }

    /// The running nodes that the meta leader reports as not caught up.
    async fn behind(&self, leader: &str) -> Result<Vec<&str>, String> {
        let node = self.nodes.iter().find(|node| node.launcher.name == leader);
        let node = node.ok_or_else(|| format!("{leader} leads and is not of this cluster"))?;
        let state = node.monitor("/jsz").await.map_err(|error| format!("{error:?}"))?;
        let replicas = state["meta_cluster"]["replicas"].as_array().cloned().unwrap_or_default();
        let follows = |name: &str| {
            let replica = replicas.iter().find(|replica| replica["name"] == name);
            replica.is_some_and(|replica| replica["current"] == true && replica["offline"] != true)
        };
        let running = self.nodes.iter().filter(|node| node.process().is_running());
        let names = running.map(|node| &node.launcher.name[..]);
        Ok(names.filter(|name| *name != leader && !follows(name)).collect())
    }

    /// One node, from 0.
    ///
    /// # Panics
    /// When there is no such node.
    pub fn node(&self, index: usize) -> &Nats {
        &self.nodes[index]
    }

    /// All nodes.
    pub fn nodes(&self) -> &[Nats] {
        &self.nodes
    }

    /// The index of the meta leader; `None` during an election.
    ///
    /// # Errors
    /// [`Error::Io`](crate::Error::Io) when no running node answers.
    pub async fn meta_leader(&self) -> Result<Option<usize>> {
        self.leader_in("/jsz", |state| state["meta_cluster"]["leader"].as_str().map(str::to_owned)).await
    }

    /// The index of the node that leads a stream; `None` during an election.
    ///
    /// # Errors
    /// [`Error::Io`](crate::Error::Io) when no running node answers.
    pub async fn stream_leader(&self, stream: &str) -> Result<Option<usize>> {
        self.leader_in("/jsz?streams=true", |state| {
            let accounts = state["account_details"].as_array()?;
            let mut streams = accounts.iter().flat_map(|account| account["stream_detail"].as_array()).flatten();
            let found = streams.find(|detail| detail["name"] == stream)?;
            found["cluster"]["leader"].as_str().map(str::to_owned)
        })
        .await
    }

    async fn leader_in(
        &self,
        path: &str,
        leader: impl Fn(&serde_json::Value) -> Option<String>,
    ) -> Result<Option<usize>> {
        for node in self.nodes.iter().filter(|node| node.process().is_running()) {
            if let Some(name) = leader(&node.monitor(path).await?) {
                return Ok(self.nodes.iter().position(|node| node.launcher.name == name));
            }
        }
        Ok(None)
    }

    /// Creates the resources that a directory declares. A newly formed cluster may briefly consider a node offline, and then
    /// cannot place three replicas.
    async fn place(&self, client: &Client, directory: &Path) -> Result<Applied> {
        /// `JSClusterNoPeersErrF` of nats-server.
        const NO_PEERS: u64 = 10005;
        let attempt = wait::until("a place for every copy", QUORUM_LIMIT, || async {
            match apply::apply(client, directory, self.nodes.len()).await {
                Err(Error::JetStream { code: NO_PEERS, description, .. }) => Err(description),
                // A busy cluster may or may not have applied the request. Creation is idempotent, so retry.
                Err(Error::Nats { source, .. }) if is_unanswered(&*source) => Err(source.to_string()),
                applied => Ok(applied),
            }
        });
        attempt.await?
    }

    /// Blocks all traffic between a node and the others until it is [rejoined](NatsCluster::rejoin). Clients can still reach
    /// it. The cluster must be [linked](NatsOptions::linked).
    pub fn isolate(&self, index: usize) {
        self.links.silence(index);
    }

    /// Blocks traffic from a node to the others, but not to it, until it is [rejoined](NatsCluster::rejoin). The cluster must
    /// be [linked](NatsOptions::linked).
    pub fn mute(&self, index: usize) {
        self.links.mute(index);
    }

    /// Reconnects a node that was [isolated](NatsCluster::isolate) or [muted](NatsCluster::mute).
    ///
    /// # Errors
    /// [`Error::Io`] when a proxy cannot go on.
    pub async fn rejoin(&self, index: usize) -> Result<()> {
        self.links.heal(index).await
    }

    /// The URLs of all nodes, joined by commas, as clients take them.
    pub fn url(&self) -> String {
        self.nodes.iter().map(Nats::url).collect::<Vec<_>>().join(",")
    }

    /// Creates the stream and the consumers of a directory, as [`Nats::apply`] does, with a replica on every node. Returns when
    /// they are reachable through each running node.
    ///
    /// # Errors
    /// [`Error::JetStream`](crate::Error::JetStream) with the server's reason.
    pub async fn apply(&self, directory: impl AsRef<Path>) -> Result<()> {
        let mut clients = Vec::new();
        for node in self.nodes.iter().filter(|node| node.process().is_running()) {
            clients.push(node.admin().await?);
        }
        let Some(first) = clients.first() else {
            return Err(Error::Unusable("no node of the cluster runs".to_owned()));
        };
        let applied = self.place(first, directory.as_ref()).await?;
        for client in &clients {
            wait::until("the stream to be reachable", QUORUM_LIMIT, || applied.reachable_from(client)).await?;
        }
        Ok(())
    }
}

/// Whether a request had no answer in time.
fn is_unanswered(error: &(dyn std::error::Error + 'static)) -> bool {
    let request = error.downcast_ref::<RequestError>();
    request.is_some_and(|request| matches!(request.kind(), RequestErrorKind::TimedOut | RequestErrorKind::NoResponders))
}
