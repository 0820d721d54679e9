//! Injects faults into single nodes of a three-node NATS cluster.

use std::ffi::OsStr;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use acceptance::shop::{Broker, End, meshctl};
use anyhow::{Context, Result, ensure};
use async_nats::jetstream;
use futures_util::TryStreamExt;
use futures_util::future::try_join_all;
use sagamesh_testkit::{Nats, NatsCluster, StoreCopy, wait};
use tokio::time::{Instant, timeout};

use super::broker::{BROKER, STREAM, retry};
use super::run::{Run, hold};
use crate::schedule::Cut;

/// How long an election may take, with other shops on the same two cores.
const LEADER_LIMIT: Duration = Duration::from_secs(60);
/// How long a flapping link stays up, and down: long enough for the nodes to reconnect, and for an election.
const FLAP_MILLIS: u64 = 1_500;
/// How long a node may take to catch up before its store is wiped.
const CATCH_UP: Duration = Duration::from_secs(15);
/// The stream behind the notifications service's inbox bucket.
const MAILED: &str = "KV_inbox_notifications";
/// The account that holds the streams, and names their directory in a store.
const JETSTREAM_ACCOUNT: &str = "MESH";
/// How much a damaged store is truncated: about one and a half events.
const CUT_BYTES: u64 = 1_500;
/// The manual promises that a cut-off replica's work is taken over within this time.
const TAKEN_OVER_WITHIN: Duration = Duration::from_secs(30);
/// So many orders that every replica almost certainly owns the key of one.
const PROBE_ORDERS: i64 = 16;

impl Run<'_> {
    pub(super) async fn kill_node(&self, leads: bool, millis: u64) -> Result<()> {
        let _held = self.lock(BROKER).await;
        let cluster = self.shop.servers().broker().cluster()?;
        let node = cluster.node(which(cluster, leads).await?);
        node.kill9().await;
        hold(millis).await;
        node.restart().await?;
        self.shop.servers().broker().ready().await
    }

    pub(super) async fn isolate_node(&self, leads: bool, how: Cut, millis: u64) -> Result<()> {
        let _held = self.lock(BROKER).await;
        let cluster = self.shop.servers().broker().cluster()?;
        let node = which(cluster, leads).await?;
        let (times, apart, connected) = match how {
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
                // Verify the isolation: nodes that bypassed the proxies would still agree, and the run would prove nothing.
                let differ = || async {
                    let held = held(cluster).await?;
                    if is_the_same(&held) { Err(format!("all hold {:?}", held.first())) } else { Ok(()) }
                };
                wait::until("the two others to go on without it", LEADER_LIMIT, differ).await?;
            }
            cluster.rejoin(node).await?;
            hold(connected).await;
        }
        self.shop.servers().broker().ready().await
    }

    /// Cuts a node off from the others until new orders have been confirmed without it. Services still reach the node.
    pub(super) async fn cut_routes(&self, leads: bool) -> Result<()> {
        let _held = self.lock(BROKER).await;
        let cluster = self.shop.servers().broker().cluster()?;
        let node = which(cluster, leads).await?;
        cluster.isolate(node);
        self.confirm_orders("orders end while a nats-server has no routes").await?;
        cluster.rejoin(node).await?;
        self.confirm_orders("orders end after the routes are back").await?;
        self.shop.servers().broker().ready().await
    }

    /// Places new orders, and limits the time until all are confirmed.
    async fn confirm_orders(&self, what: &'static str) -> Result<()> {
        let begun = Instant::now();
        let customer = self.shop.customer("EUR", PROBE_ORDERS).await?;
        let sku = self.shop.stocked(PROBE_ORDERS).await?;
        let lines = [(sku.as_str(), 1, 1)];
        let orders = try_join_all((0..PROBE_ORDERS).map(|_| self.shop.place(customer, "EUR", &lines))).await?;
        let confirmed = async {
            for order in orders {
                self.shop.ends(order, End::Confirmed).await?;
            }
            Ok(Instant::now())
        };
        self.time_recovery(what, begun, TAKEN_OVER_WITHIN, confirmed).await;
        Ok(())
    }

    /// Kills a follower, and truncates its store.
    pub(super) async fn damage_node(&self, millis: u64) -> Result<()> {
        let _held = self.lock(BROKER).await;
        let cluster = self.shop.servers().broker().cluster()?;
        let node = cluster.node(which(cluster, false).await?);
        node.kill9().await;
        truncate_store(&node.store_dir())?;
        hold(millis).await;
        node.restart().await?;
        repair(self.shop.servers().broker(), node).await
    }

    /// Rolls the first `count` nodes back to an earlier copy of their stores, and starts them before the others.
    pub(super) async fn roll_back_nodes(&self, count: usize, millis: u64) -> Result<()> {
        let _held = self.lock(BROKER).await;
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
            // Two of three nodes are a quorum, so their state becomes the cluster's history.
            if count > 1 {
                which(cluster, true).await?;
            }
            Ok(())
        })
        .await?;
        try_join_all(new.iter().map(Nats::restart)).await?;
        let broker = self.shop.servers().broker();
        if count == 1 {
            return repair(broker, &old[0]).await;
        }
        // A node with the longer history may resume following once the others reach its last sequence. All counts then agree,
        // but the earlier messages differ.
        wipe_store(broker, &new[0]).await?;
        self.rewind().await
    }

    /// Rewinds every durable consumer to the start, as an operator must. The node with the longer history may have led a
    /// consumer, which then counts reused sequences as acknowledged and would skip their new events. A service without a
    /// database keeps its state in several streams, which may now date from different moments, so its inbox is purged.
    async fn rewind(&self) -> Result<()> {
        let jetstream = jetstream::new(self.shop.nats().admin().await?);
        // After such a fault, the leaders of streams and consumers may change more than once.
        let find = async || Ok((jetstream.get_stream(STREAM).await?, jetstream.get_stream(MAILED).await?));
        let (stream, mailed) = retry("the streams to be found", find).await?;
        wait::until("the notifications inbox to be purged", LEADER_LIMIT, || async { mailed.purge().await }).await?;
        // Mails that were already sent are sent again, as are those that were waiting for their recipient.
        self.mails_may_repeat();
        let durables =
            retry("the names of the durable consumers", async || Ok(stream.consumer_names().try_collect().await?));
        let durables: Vec<String> = durables.await?;
        let rewinds = durables.iter().map(async |durable| {
            let command = ["streams", "rewind", durable, "--to", "start", "--yes"];
            retry(&format!("{durable} to go back"), async || meshctl(self.shop.nats(), &command).await).await
        });
        try_join_all(rewinds).await.map(drop)
    }
}

/// The index of the node that leads the stream, or of a follower.
pub(super) async fn which(cluster: &NatsCluster, leads: bool) -> Result<usize> {
    let leader = wait::until("a leader of the stream", LEADER_LIMIT, || async {
        let leader = cluster.stream_leader(STREAM).await.map_err(|error| format!("{error:?}"))?;
        leader.ok_or_else(|| "there is no leader".to_owned())
    })
    .await?;
    Ok(if leads { leader } else { (leader + 1) % cluster.nodes().len() })
}

/// Truncates the newest message block in a store.
fn truncate_store(store: &Path) -> Result<()> {
    let messages = store.join("jetstream").join(JETSTREAM_ACCOUNT).join("streams").join(STREAM).join("msgs");
    let entries = std::fs::read_dir(&messages).with_context(|| format!("list {}", messages.display()))?;
    let files = entries.flatten().map(|entry| entry.path()).filter(|file| file.extension() == Some(OsStr::new("blk")));
    let number = |file: &PathBuf| file.file_stem().and_then(|name| name.to_str()?.parse::<u64>().ok());
    let newest = files.max_by_key(number).with_context(|| format!("{} holds no messages", messages.display()))?;
    let file = File::options().write(true).open(newest)?;
    Ok(file.set_len(file.metadata()?.len().saturating_sub(CUT_BYTES))?)
}

/// Waits until a node has caught up with the others. A node whose history has diverged never does, so its store is wiped, as an
/// operator must, and it copies the others' data.
async fn repair(broker: &Broker, node: &Nats) -> Result<()> {
    if timeout(CATCH_UP, wait_until_in_sync(broker)).await.is_ok_and(|joined| joined.is_ok()) {
        return Ok(());
    }
    wipe_store(broker, node).await
}

/// Wipes a node's store, so that it copies the others' data.
async fn wipe_store(broker: &Broker, node: &Nats) -> Result<()> {
    node.term().await?;
    std::fs::remove_dir_all(node.store_dir())?;
    node.restart().await?;
    wait_until_in_sync(broker).await.context("after a node was given an empty store")
}

async fn wait_until_in_sync(broker: &Broker) -> Result<()> {
    broker.ready().await?;
    let cluster = broker.cluster()?;
    Ok(wait::until("the nodes to agree", LEADER_LIMIT, || agree(cluster)).await.map(drop)?)
}

/// Succeeds if every node reports the same message count, first sequence and last sequence.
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

/// The message count, first sequence and last sequence of each node.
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
