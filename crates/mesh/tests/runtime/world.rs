//! The servers of one test, with helpers to publish to them and inspect them.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use async_nats::jetstream::consumer::PullConsumer;
use async_nats::jetstream::consumer::pull::OrderedConfig;
use async_nats::{HeaderMap, HeaderValue, jetstream};
use envelope::RawMessage;
use futures_util::StreamExt;
use sagamesh::Service;
use sagamesh::config::{Config, RelayMode};
use sagamesh::testing::Running;
use sagamesh_testkit::{Nats, NatsOptions, Postgres, TestDatabase, wait};
use serde_json::{Value, json};
use sqlx::PgPool;
use uuid::Uuid;

use crate::probe::{SERVICE, service};

/// A generous timeout, which only a failing test reaches.
pub(crate) const PATIENCE: Duration = Duration::from_secs(90);

/// Longer than a machine stalls. It is shorter than [`PATIENCE`], so that a lost message still comes again within a test.
pub(crate) const BEYOND_A_STALL: Duration = Duration::from_secs(60);

/// A nats-server with the stream and the durable consumer, and an empty migrated database.
pub(crate) struct World {
    pub(crate) nats: Nats,
    pub(crate) pool: PgPool,
    pub(crate) database_url: String,
    /// Keeps the database alive until the test ends.
    _database: Database,
}

/// The server that hosts the database.
enum Database {
    /// On the server that the tests share.
    Clone { _database: TestDatabase },
    /// On a server of the test's own, which outlives this value.
    Server,
}

/// One message of the stream.
#[derive(Debug, Clone)]
pub(crate) struct Stored {
    pub(crate) sequence: u64,
    pub(crate) subject: String,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Vec<u8>,
}

impl World {
    pub(crate) async fn start() -> Self {
        Self::with(NatsOptions::new()).await
    }

    pub(crate) async fn with(options: NatsOptions) -> Self {
        Self::around(nats(options).await).await
    }

    /// Starts with a custom stream and durable consumer.
    pub(crate) async fn declared(stream: &Value, durable: &Value) -> Self {
        let nats = Nats::start(NatsOptions::new().in_memory()).await.unwrap();
        declare_stream(&nats, stream, durable).await;
        Self::around(nats).await
    }

    pub(crate) async fn around(nats: Nats) -> Self {
        let database = database().await;
        Self {
            nats,
            pool: database.pool().clone(),
            database_url: database.url().to_owned(),
            _database: Database::Clone { _database: database },
        }
    }

    /// Starts with a database on the test's own PostgreSQL server.
    pub(crate) async fn on(postgres: &Postgres) -> Self {
        postgres.create_role_database(SERVICE, SERVICE).await.unwrap();
        let database_url = postgres.url_for(SERVICE, SERVICE);
        sagamesh::testing::migrate(&service(), &database_url).await.unwrap();
        let pool = PgPool::connect(&database_url).await.unwrap();
        Self { nats: nats(NatsOptions::new()).await, pool, database_url, _database: Database::Server }
    }

    pub(crate) fn pool(&self) -> &PgPool {
        &self.pool
    }

    /// A configuration with both servers, a free port and the in-process relay.
    pub(crate) fn config(&self) -> Config {
        let mut config = config(&self.database_url, &self.nats.url());
        // A server without users has no such file.
        config.process.nats_creds = self.nats.creds_file(SERVICE).ok().map(Into::into);
        config
    }

    /// Runs a service with its in-process relay.
    pub(crate) async fn run(&self, service: Service) -> Running {
        Running::start(service, self.config()).await.unwrap()
    }

    /// Runs a service without a relay, so its events stay in the outbox.
    pub(crate) async fn writer(&self) -> Running {
        let mut config = self.config();
        config.relay = RelayMode::Off;
        Running::start(service(), config).await.unwrap()
    }

    pub(crate) async fn jetstream(&self) -> jetstream::Context {
        jetstream_of(&self.nats).await
    }

    /// Everything in the stream, in its order.
    pub(crate) async fn stored(&self) -> Vec<Stored> {
        let mut stream = self.jetstream().await.get_stream(sagamesh::STREAM).await.unwrap();
        let last = stream.info().await.unwrap().state.last_sequence;
        if last == 0 {
            return Vec::new();
        }
        let consumer = stream.create_consumer(OrderedConfig::default()).await.unwrap();
        let mut messages = consumer.messages().await.unwrap();
        let mut stored = Vec::new();
        while let Some(message) = messages.next().await {
            let message = message.unwrap();
            let sequence = message.info().unwrap().stream_sequence;
            stored.push(Stored {
                sequence,
                subject: message.subject.to_string(),
                headers: message.headers.clone().unwrap_or_default(),
                body: message.payload.to_vec(),
            });
            if sequence == last {
                break;
            }
        }
        stored
    }

    /// When the stream stored this message. The outbox cannot tell, because the relay moves a row some time after that.
    pub(crate) async fn stored_at(&self, sequence: u64) -> time::OffsetDateTime {
        let stream = self.jetstream().await.get_stream(sagamesh::STREAM).await.unwrap();
        stream.get_raw_message(sequence).await.unwrap().time
    }

    /// Publishes a message unchanged. `id` is its `Nats-Msg-Id`, so the server does not deduplicate different copies.
    pub(crate) async fn publish(&self, raw: &RawMessage, id: &str) {
        publish(&self.jetstream().await, raw, id).await;
    }

    /// Waits until the consumer has acknowledged exactly this many messages, and none is pending.
    pub(crate) async fn until_acknowledged(&self, messages: u64) {
        let stream = self.jetstream().await.get_stream_no_info(sagamesh::STREAM).await.unwrap();
        wait::until("acknowledgements", PATIENCE, || async {
            let consumer: PullConsumer = stream.get_consumer(SERVICE).await.unwrap();
            let info = consumer.cached_info();
            let open = (info.num_pending, info.num_ack_pending, info.ack_floor.stream_sequence);
            if open == (0, 0, messages) { Ok(()) } else { Err(format!("{open:?} instead of (0, 0, {messages})")) }
        })
        .await
        .unwrap();
    }

    /// Runs a query that returns one number.
    pub(crate) async fn count(&self, sql: &'static str) -> i64 {
        count(self.pool(), sql).await
    }

    /// Waits until the query returns `expected`.
    pub(crate) async fn until_count(&self, sql: &'static str, expected: i64) {
        wait::until(sql, PATIENCE, || async move {
            match self.count(sql).await {
                count if count == expected => Ok(()),
                count => Err(format!("{count} instead of {expected}")),
            }
        })
        .await
        .unwrap();
    }

    /// Waits until nothing is left in the outbox.
    pub(crate) async fn until_published(&self) {
        self.until_count("select count(*) from mesh.outbox", 0).await;
    }
}

impl Stored {
    /// A header's value, empty if there is none.
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.as_str())
    }

    pub(crate) fn id(&self) -> Uuid {
        self.header("ce-id").parse().unwrap()
    }
}

pub(crate) async fn jetstream_of(nats: &Nats) -> jetstream::Context {
    let timeout = limit(Duration::from_secs(30));
    jetstream::ContextBuilder::new().timeout(timeout).ack_timeout(timeout).build(nats.admin().await.unwrap())
}

/// As [`World::publish`], over a connection that many messages can share.
pub(crate) async fn publish(jetstream: &jetstream::Context, raw: &RawMessage, id: &str) {
    let mut headers = HeaderMap::new();
    for (name, value) in &raw.headers {
        headers.append(name.as_str(), value.parse::<HeaderValue>().unwrap());
    }
    headers.insert("Nats-Msg-Id", id);
    let ack = jetstream.publish_with_headers(raw.subject.clone(), headers, raw.body.clone().into()).await.unwrap();
    assert!(!ack.await.unwrap().duplicate);
}

/// Waits until everything on the stream is delivered, and at most `most` messages are unacknowledged.
pub(crate) async fn until_open(jetstream: &jetstream::Context, most: usize) {
    let stream = jetstream.get_stream_no_info(sagamesh::STREAM).await.unwrap();
    wait::until("acknowledgements", PATIENCE, || async {
        let info = stream.consumer_info(SERVICE).await.unwrap();
        match (info.num_pending, info.num_ack_pending) {
            (0, open) if open <= most => Ok(()),
            open => Err(format!("{open:?} are open")),
        }
    })
    .await
    .unwrap();
}

/// Runs a test's ad hoc SQL statements.
pub(crate) async fn execute(pool: &PgPool, sql: impl Into<String>) {
    sqlx::raw_sql(sqlx::AssertSqlSafe(sql.into())).execute(pool).await.unwrap();
}

/// Fetches a process's `/metrics`.
pub(crate) async fn metrics(running: &Running) -> String {
    reqwest::get(format!("http://{}/metrics", running.address())).await.unwrap().text().await.unwrap()
}

pub(crate) async fn count(pool: &PgPool, sql: &'static str) -> i64 {
    sqlx::query_scalar(sql).fetch_one(pool).await.unwrap()
}

/// The quick tests get [`BEYOND_A_STALL`] for a limit that the runtime does not lengthen itself. The others get the `real` one.
pub(crate) fn limit(real: Duration) -> Duration {
    if std::env::var("TESTKIT_PATIENT").is_ok_and(|value| value == "1") { BEYOND_A_STALL } else { real }
}

async fn nats(options: NatsOptions) -> Nats {
    let nats = Nats::start(options.in_memory()).await.unwrap();
    declare_stream(&nats, &stream(), &durable()).await;
    nats
}

pub(crate) async fn database() -> TestDatabase {
    let migrate = |url: String| async move { sagamesh::testing::migrate(&service(), &url).await };
    sagamesh_testkit::database(SERVICE, migrate).await.unwrap()
}

pub(crate) fn config(database_url: &str, nats_url: &str) -> Config {
    let mut config = Config::new(database_url.parse().unwrap(), nats_url.to_owned());
    config.process.listen = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    config.process.drain = limit(config.process.drain);
    config
}

/// A durable consumer configuration that meets a service's requirements.
pub(crate) fn durable() -> Value {
    let ack_wait = limit(Duration::from_secs(10)).as_secs() * 1_000_000_000;
    json!({
        "name": SERVICE, "durable_name": SERVICE, "ack_policy": "explicit", "deliver_policy": "all",
        "ack_wait": ack_wait, "max_deliver": -1, "max_ack_pending": 256, "filter_subject": "evt.>",
    })
}

/// A stream configuration that meets a mesh's requirements.
pub(crate) fn stream() -> Value {
    json!({
        "name": sagamesh::STREAM, "subjects": ["evt.>"], "retention": "limits", "storage": "file", "discard": "new",
        "num_replicas": 1, "duplicate_window": 120_000_000_000_u64, "allow_atomic": true,
    })
}

/// Creates a stream and a durable consumer.
pub(crate) async fn declare_stream(nats: &Nats, stream: &Value, durable: &Value) {
    let declared = sagamesh_testkit::scratch::dir("declared").unwrap();
    std::fs::write(declared.path().join("stream.json"), stream.to_string()).unwrap();
    std::fs::create_dir(declared.path().join("consumers")).unwrap();
    std::fs::write(declared.path().join("consumers/probe.json"), durable.to_string()).unwrap();
    nats.apply(declared.path()).await.unwrap();
}
