//! Runs the whole shop as processes, seeds customers and products, and places orders at a steady rate.

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, ensure};
use async_nats::jetstream;
use async_nats::jetstream::consumer::{DeliverPolicy, pull};
use futures_util::StreamExt;
use meshctl::broker::Broker;
use meshctl::dev::SERVICES;
use meshctl::dev::mesh::{DevMesh, Options};
use meshctl::permissions::OPERATOR;
use meshctl::streams::Folders;
use reqwest::Method;
use sqlx::PgPool;
use tempfile::TempDir;
use tokio::sync::Semaphore;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep_until};
use uuid::Uuid;

use crate::cargo;
use crate::orders::{self, Client, Workload};

const WORKLOAD: Workload = Workload::SPREAD;
/// The most requests in flight. At this limit the order rate falls behind.
const AT_ONCE: usize = 256;
/// The events of a successful order: created, paid, reserved, confirmed.
pub(crate) const EVENTS_OF_AN_ORDER: usize = 4;
/// How long the shop may take to become idle.
const REST_WITHIN: Duration = Duration::from_secs(300);

/// A running shop.
pub(crate) struct Shop {
    client: Client,
    broker: Broker,
    ends: Confirmations,
    /// The pool of each service that has a database.
    databases: Vec<PgPool>,
    placed: AtomicU64,
    // Dropped before `_logs`, so that the processes stop before their log folder is removed.
    mesh: DevMesh,
    _logs: TempDir,
}

/// The orders whose confirmation was read from the stream.
type Seen = Arc<Mutex<HashSet<Uuid>>>;

/// Reads the confirmations.
struct Confirmations {
    seen: Seen,
    reading: JoinHandle<anyhow::Result<()>>,
}

impl Shop {
    /// Starts servers and services, opens accounts and fills the stock.
    pub(crate) async fn start() -> anyhow::Result<Self> {
        cargo::build_services().await?;
        let logs = tempfile::tempdir()?;
        let options = Options {
            data: None,
            logs: logs.path().to_owned(),
            replicas: 1,
            declaration: Folders { dir: vec![PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/../nats"))] },
            build: false,
            demo_data: false,
        };
        let mesh = DevMesh::start(&options).await?;
        let broker = Broker::connect(&mesh.target(), OPERATOR).await?;
        let mut databases = Vec::new();
        for replicas in mesh.record().services.into_values() {
            if let Some(url) = replicas.into_iter().find_map(|replica| replica.database_url) {
                databases.push(PgPool::connect(&url).await?);
            }
        }
        let (client, target) = (Client::new()?, mesh.target());
        let ends = Confirmations::read(&broker.jetstream).await?;
        WORKLOAD.seed(&client, target.http_url("payments")?, target.http_url("inventory")?).await?;
        Ok(Self { client, broker, ends, databases, placed: AtomicU64::new(0), mesh, _logs: logs })
    }

    /// The connection details of the shop's broker.
    pub(crate) fn nats(&self) -> meshctl::target::NatsRecord {
        self.mesh.record().nats
    }

    /// Places `count` orders at `rate` per second, without waiting for earlier ones to finish. A refused order is retried.
    /// Returns their ids.
    pub(crate) async fn send(&self, count: u64, rate: f64) -> anyhow::Result<Vec<Uuid>> {
        let url = format!("{}/orders", self.mesh.target().http_url("orders")?);
        let room = Arc::new(Semaphore::new(AT_ONCE));
        let begun = Instant::now();
        let mut requests = JoinSet::new();
        for turn in 0..count {
            sleep_until(begun + Duration::from_secs_f64(turn as f64 / rate)).await;
            let permit = Arc::clone(&room).acquire_owned().await?;
            let number = self.placed.fetch_add(1, Ordering::Relaxed);
            let (client, url) = (self.client.clone(), url.clone());
            requests.spawn(async move {
                let placed = client
                    .send_until_accepted(Method::POST, &url, &format!("order-{number}"), &WORKLOAD.order(number))
                    .await;
                drop(permit);
                orders::order_id(&placed?)
            });
        }
        let mut orders = Vec::new();
        while let Some(placed) = requests.join_next().await {
            orders.push(placed??);
        }
        Ok(orders)
    }

    /// Waits until all orders, deliveries and outbox rows are done.
    pub(crate) async fn rest(&self) -> anyhow::Result<()> {
        testkit::wait::until("the shop to come to rest", REST_WITHIN, || async {
            let open = self.open().await.map_err(|error| format!("{error:#}"))?;
            if open == 0 { Ok(()) } else { Err(format!("{open} orders and deliveries are open")) }
        })
        .await?;
        Ok(())
    }

    /// Counts unconfirmed orders or, once there are none, pending deliveries and non-empty outboxes.
    async fn open(&self) -> anyhow::Result<u64> {
        ensure!(!self.ends.reading.is_finished(), "the stream cannot be read any more");
        let mut open = self.placed.load(Ordering::Relaxed).saturating_sub(lock(&self.ends.seen).len() as u64);
        if open > 0 {
            return Ok(open);
        }
        let stream = self.broker.jetstream.get_stream_no_info(mesh::STREAM).await?;
        for service in SERVICES {
            let durable = stream.consumer_info(service).await?;
            open += durable.num_pending + durable.num_ack_pending as u64;
        }
        for database in &self.databases {
            let waits: bool = sqlx::query_scalar("select exists (select from mesh.outbox)").fetch_one(database).await?;
            open += u64::from(waits);
        }
        Ok(open)
    }
}

impl Confirmations {
    async fn read(jetstream: &jetstream::Context) -> anyhow::Result<Self> {
        let config = pull::OrderedConfig {
            filter_subject: "evt.orders.order_confirmed.v1.*".to_owned(),
            deliver_policy: DeliverPolicy::New,
            headers_only: true,
            ..pull::OrderedConfig::default()
        };
        let consumer = jetstream.get_stream_no_info(mesh::STREAM).await?.create_consumer(config).await?;
        let mut messages = consumer.messages().await?;
        let seen = Seen::default();
        let noted = Arc::clone(&seen);
        let reading = tokio::spawn(async move {
            while let Some(message) = messages.next().await {
                let message = message?;
                let order = message.headers.as_ref().and_then(|headers| headers.get("ce-partitionkey"));
                let order: Uuid = order.context("an event without a key")?.as_str().parse()?;
                lock(&noted).insert(order);
            }
            Ok(())
        });
        Ok(Self { seen, reading })
    }
}

fn lock(seen: &Seen) -> MutexGuard<'_, HashSet<Uuid>> {
    seen.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Drop for Confirmations {
    fn drop(&mut self) {
        self.reading.abort();
    }
}
