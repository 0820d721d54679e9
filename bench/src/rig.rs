//! Starts the servers of a run, PostgreSQL and nats-server with durable settings, and the service being measured.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::Context;
use async_nats::jetstream;
use async_nats::jetstream::consumer::{PullConsumer, pull};
use mesh::Service;
use mesh::config::{Config, RelayMode};
use mesh::testing::{self, Running};
use serde_json::json;
use sqlx::PgPool;
use testkit::{NatsOptions, Postgres, PostgresOptions};

use crate::broker::{Broker, Copies};
use crate::event::Happened;

/// Whether nats-server syncs every message to disk before it acknowledges it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sync {
    /// `sync_interval: always`, as shipped.
    Always,
    /// The server's own default.
    Default,
}

impl Sync {
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Always => "sync always",
            Self::Default => "default sync",
        }
    }
}

/// The servers of one run.
pub(crate) struct Rig {
    postgres: Postgres,
    pub(crate) nats: Broker,
    pub(crate) pool: PgPool,
}

const DATABASE: &str = "bench";

impl Rig {
    /// Makes PostgreSQL flush all dirty pages.
    pub(crate) async fn checkpoint(&self) -> anyhow::Result<()> {
        Ok(self.postgres.execute("checkpoint").await?)
    }

    /// Starts both servers, with an empty stream and an empty migrated database.
    pub(crate) async fn start(sync: Sync) -> anyhow::Result<Self> {
        Self::with(Copies::One, sync).await
    }

    /// Like [`Rig::start`], with this number of stream replicas.
    pub(crate) async fn with(copies: Copies, sync: Sync) -> anyhow::Result<Self> {
        // Restore PostgreSQL's default, which the test kit lowers because tests run many servers.
        let postgres = Postgres::start(PostgresOptions::new().setting("shared_buffers", "128MB")).await?;
        postgres.create_role_database(DATABASE, DATABASE).await?;
        let declared = tempfile::tempdir()?;
        std::fs::write(declared.path().join("stream.json"), stream().to_string())?;
        std::fs::create_dir(declared.path().join("consumers"))?;
        let options = NatsOptions::new();
        let options = if sync == Sync::Default { options.default_sync() } else { options };
        let nats = Broker::start(copies, options, declared.path()).await?;
        let url = postgres.url_for(DATABASE, DATABASE);
        testing::migrate(&service(), &url).await?;
        let pool = PgPool::connect(&url).await?;
        Ok(Self { postgres, nats, pool })
    }

    /// The database URL for the service's role.
    pub(crate) fn database_url(&self) -> String {
        self.postgres.url_for(DATABASE, DATABASE)
    }

    fn config(&self, relay: RelayMode) -> anyhow::Result<Config> {
        config(&self.database_url(), self.nats.url(), relay)
    }

    /// Starts the service with an in-process relay.
    pub(crate) async fn service(&self) -> anyhow::Result<Running> {
        Running::start(service(), self.config(RelayMode::Inside)?).await
    }

    /// Starts only the relay.
    pub(crate) async fn relay(&self) -> anyhow::Result<Running> {
        Running::start_relay(service(), self.config(RelayMode::Inside)?).await
    }

    /// Commits `rows` events to the outbox with no relay running.
    pub(crate) async fn fill(&self, rows: usize) -> anyhow::Result<()> {
        self.fill_with(rows, Happened::numbered).await
    }

    /// Commits `rows` events created by `make` to the outbox with no relay running.
    pub(crate) async fn fill_with(&self, rows: usize, make: fn(usize) -> Happened) -> anyhow::Result<()> {
        let writer = Running::start(service(), self.config(RelayMode::Off)?).await?;
        let mut numbers = 0..rows;
        while !numbers.is_empty() {
            // Publish in chunks, because this process's memory is measured too.
            let events: Vec<Happened> = numbers.by_ref().take(1_000).map(make).collect();
            writer.publish(&events).await.context("fill the outbox")?;
        }
        writer.stop().await
    }

    /// Starts a consuming service without a relay, so its own events stay in its outbox.
    pub(crate) async fn consumer(&self, service: Service) -> anyhow::Result<Running> {
        Running::start(service, self.config(RelayMode::Off)?).await
    }

    /// Creates a fresh durable consumer for all events of the backlog.
    pub(crate) async fn durable(&self, name: &str) -> anyhow::Result<PullConsumer> {
        let stream = jetstream::new(self.nats.admin().await?).get_stream(mesh::STREAM).await?;
        // The consumer does not exist before the first measurement.
        let _ = stream.delete_consumer(name).await;
        let config = pull::Config {
            durable_name: Some(name.to_owned()),
            filter_subject: "evt.bench.happened.v1.*".to_owned(),
            max_ack_pending: 1_000,
            max_waiting: 64,
            metadata: [("mesh.order".to_owned(), "across_replicas".to_owned())].into(),
            ..pull::Config::default()
        };
        Ok(stream.create_consumer(config).await?)
    }

    /// Rows that are not acknowledged yet.
    pub(crate) async fn pending(&self) -> anyhow::Result<i64> {
        Ok(sqlx::query_scalar("select count(*) from mesh.outbox").fetch_one(&self.pool).await?)
    }

    /// Whether every row was acknowledged.
    pub(crate) async fn is_drained(&self) -> anyhow::Result<bool> {
        Ok(!sqlx::query_scalar::<_, bool>("select exists (select from mesh.outbox)").fetch_one(&self.pool).await?)
    }
}

/// The default configuration, on a free port.
pub(crate) fn config(database_url: &str, nats_url: String, relay: RelayMode) -> anyhow::Result<Config> {
    let mut config = Config::new(database_url.parse().map_err(anyhow::Error::msg)?, nats_url);
    config.process.listen = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    config.relay = relay;
    Ok(config)
}

fn service() -> Service {
    Service::new("bench", "bench", sqlx::migrate::Migrator::DEFAULT)
}

/// The event stream's configuration, modelled on the shipped one.
fn stream() -> serde_json::Value {
    json!({
        "name": mesh::STREAM, "subjects": ["evt.>"], "retention": "limits", "storage": "file", "discard": "new",
        "num_replicas": 1, "duplicate_window": 120_000_000_000_u64, "allow_atomic": true,
    })
}
