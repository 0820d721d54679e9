//! Faults of one nats-server among three.

use std::ffi::OsStr;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use acceptance::shop::Broker;
use anyhow::{Context, Result, ensure};
use async_nats::jetstream;
use futures_util::TryStreamExt;
use futures_util::future::try_join_all;
use testkit::{Nats, NatsCluster, StoreCopy, wait};
use tokio::time::timeout;

use super::broker::{BROKER, STREAM, answered};
use super::run::{Run, hold};
use crate::schedule::Cut;

/// How long an election may take, with other shops on the same two cores.
const LEADER_LIMIT: Duration = Duration::from_secs(60);
/// How long a flapping link lasts, and is gone: long enough for the nodes to find each other, and for an election.
const FLAP_MILLIS: u64 = 1_500;
/// How long a node may take to catch up before its operator takes its store away.
const CATCH_UP: Duration = Duration::from_secs(15);
/// Where the service that writes mails remembers what it has settled.
const MAILED: &str = "KV_inbox_notifications";
/// What a damaged store lacks: about one fact, and half of another.
const CUT_BYTES: u64 = 1_500;

impl Run<'_> {
    pub(super) async fn kill_node(&self, leads: bool, millis: u64) -> Result<()> {
        let lock = self.lock(BROKER);
        let _held = lock.lock().await;
        let cluster = self.shop.servers().broker().cluster()?;
        let node = cluster.node(which(cluster, leads).await?);
        node.kill9().await;
        hold(millis).await;
        node.restart().await?;
        self.shop.servers().broker().ready().await
    }

    pub(super) async fn isolate_node(&self, leads: bool, how: Cut, millis: u64) -> Result<()> {
        let lock = self.lock(BROKER);
        let _held = lock.lock().await;
        let cluster = self.shop.servers().broker().cluster()?;
        let node = which(cluster, leads).await?;
        let (times, apart, together) = match how {
            Cut::BothWays | Cut::OneWay => (1, millis, 0),
            Cut::Flapping => ((millis / (2 * FLAP_MILLIS)).max(1), FLAP_MILLIS, FLAP_MILLIS),
        };
        for _ in 0..times {
            match how {
                Cut::BothWays | Cut::Flapping => cluster.isolate(node),
                Cut::OneWay => cluster.mute(node),
            }
            hold(apart).await;
            if self.schedule.aimed && how == Cut::BothWays {
                // Nodes that had found a way round the proxies would still agree, and the run would show nothing.
                let differ = || async {
                    let held = held(cluster).await?;
                    if is_the_same(&held) { Err(format!("all hold {:?}", held.first())) } else { Ok(()) }
                };
                wait::until("the two others to go on without it", LEADER_LIMIT, differ).await?;
            }
            cluster.rejoin(node).await?;
            hold(together).await;
        }
        self.shop.servers().broker().ready().await
    }

    /// Kills a node that follows, and cuts the end off what it stored.
    pub(super) async fn damage_node(&self, millis: u64) -> Result<()> {
        let lock = self.lock(BROKER);
        let _held = lock.lock().await;
        let cluster = self.shop.servers().broker().cluster()?;
        let node = cluster.node(which(cluster, false).await?);
        node.kill9().await;
        cut_off(&node.store_dir())?;
        hold(millis).await;
        node.restart().await?;
        mend(self.shop.servers().broker(), node).await
    }

    /// Puts back what the first `count` nodes held a while ago, and starts them before the others.
    pub(super) async fn roll_back_nodes(&self, count: usize, millis: u64) -> Result<()> {
        let lock = self.lock(BROKER);
        let _held = lock.lock().await;
        let cluster = self.shop.servers().broker().cluster()?;
        ensure!(count < cluster.nodes().len(), "only some of the nodes can come back before the others");
        let (old, new) = cluster.nodes().split_at(count);
        self.shop.servers().broker().term().await?;
        let copies = try_join_all(old.iter().map(StoreCopy::take)).await?;
        self.shop.servers().broker().restart().await?;
        hold(millis).await;
        self.something_to_lose().await?;
        self.without_broker(async {
            self.remember().await?;
            self.shop.servers().broker().term().await?;
            for (copy, node) in copies.iter().zip(old) {
                copy.put_back(node).await?;
            }
            try_join_all(old.iter().map(Nats::restart)).await?;
            // Two of three are enough to lead, and what they agree on is the history from now on.
            if count > 1 {
                which(cluster, true).await?;
            }
            Ok(())
        })
        .await?;
        try_join_all(new.iter().map(Nats::restart)).await?;
        let broker = self.shop.servers().broker();
        if count == 1 {
            return mend(broker, &old[0]).await;
        }
        // It may follow the others from where they reach its own end: all numbers agree then, and what is before does not.
        renew(broker, &new[0]).await?;
        self.rewind().await
    }

    /// Has every service hear everything again, as an operator has to. The node with the longer history may have led a durable:
    /// that remembers facts as settled whose places others have taken since, and would pass over those. A service without a
    /// database remembers in several streams, which may now be of different moments: it forgets what it has settled.
    async fn rewind(&self) -> Result<()> {
        let jetstream = jetstream::new(self.shop.nats().admin().await?);
        // After so much the leaders of streams and durables may change more than once.
        let find = async || Ok((jetstream.get_stream(STREAM).await?, jetstream.get_stream(MAILED).await?));
        let (stream, mailed) = answered("the streams to be found", find).await?;
        wait::until("the mailing service to forget", LEADER_LIMIT, || async { mailed.purge().await }).await?;
        // What was sent before is sent again, and so is what was waiting for its recipient.
        self.mails_may_repeat();
        let durables =
            answered("the names of the durables", async || Ok(stream.consumer_names().try_collect().await?));
        let durables: Vec<String> = durables.await?;
        for durable in durables {
            let back = || async { stream.reset_consumer(&durable, Some(1)).await };
            wait::until(&format!("{durable} to go back"), LEADER_LIMIT, back).await?;
        }
        Ok(())
    }
}

/// The number of the node that leads the stream, or of one that follows.
pub(super) async fn which(cluster: &NatsCluster, leads: bool) -> Result<usize> {
    let leader = wait::until("a leader of the stream", LEADER_LIMIT, || async {
        let leader = cluster.stream_leader(STREAM).await.map_err(|error| format!("{error:?}"))?;
        leader.ok_or_else(|| "nobody leads".to_owned())
    })
    .await?;
    Ok(if leads { leader } else { (leader + 1) % cluster.nodes().len() })
}

/// Cuts the end off the newest file of messages in a store.
fn cut_off(store: &Path) -> Result<()> {
    let messages = store.join("jetstream/$G/streams").join(STREAM).join("msgs");
    let entries = std::fs::read_dir(&messages).with_context(|| format!("list {}", messages.display()))?;
    let files = entries.flatten().map(|entry| entry.path()).filter(|file| file.extension() == Some(OsStr::new("blk")));
    let number = |file: &PathBuf| file.file_stem().and_then(|name| name.to_str()?.parse::<u64>().ok());
    let newest = files.max_by_key(number).with_context(|| format!("{} holds no messages", messages.display()))?;
    let file = File::options().write(true).open(newest)?;
    Ok(file.set_len(file.metadata()?.len().saturating_sub(CUT_BYTES))?)
}

/// Waits until a node follows the others and holds what they hold. One that has a history of its own never does: as its operator
/// has to, this takes the store of such a node away, and it copies that of the others.
async fn mend(broker: &Broker, node: &Nats) -> Result<()> {
    if timeout(CATCH_UP, together(broker)).await.is_ok_and(|joined| joined.is_ok()) {
        return Ok(());
    }
    renew(broker, node).await
}

/// Takes the store of a node away, so that it copies that of the others.
async fn renew(broker: &Broker, node: &Nats) -> Result<()> {
    node.term().await?;
    std::fs::remove_dir_all(node.store_dir())?;
    node.restart().await?;
    together(broker).await.context("after a node was given an empty store")
}

async fn together(broker: &Broker) -> Result<()> {
    broker.ready().await?;
    let cluster = broker.cluster()?;
    Ok(wait::until("the nodes to agree", LEADER_LIMIT, || agree(cluster)).await.map(drop)?)
}

/// Whether every node holds the same messages of the stream, as each of them says itself.
pub(crate) async fn agree(cluster: &NatsCluster) -> Result<usize, String> {
    let held = held(cluster).await?;
    if is_the_same(&held) {
        Ok(held.len())
    } else {
        Err(format!("messages, first and last sequence of the nodes are {held:?}"))
    }
}

fn is_the_same(held: &[[u64; 3]]) -> bool {
    held.windows(2).all(|pair| pair[0] == pair[1])
}

/// Number of messages, first and last sequence of each node.
async fn held(cluster: &NatsCluster) -> Result<Vec<[u64; 3]>, String> {
    let mut held = Vec::new();
    for node in cluster.nodes() {
        let state = node.monitor("/jsz?streams=true").await.map_err(|error| format!("{error:?}"))?;
        let accounts = state["account_details"].as_array().cloned().unwrap_or_default();
        let mut streams = accounts.iter().flat_map(|account| account["stream_detail"].as_array()).flatten();
        let stream = streams.find(|stream| stream["name"] == STREAM).map(|stream| stream["state"].clone());
        let stream = stream.ok_or_else(|| format!("{} has no stream", node.url()))?;
        held.push(["messages", "first_seq", "last_seq"].map(|number| stream[number].as_u64().unwrap_or_default()));
    }
    Ok(held)
}
