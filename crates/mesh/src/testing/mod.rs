//! Test support for subscribers, timers and operations. [`TestBed`] runs the production delivery path against a real
//! database, without NATS.

mod advance;
mod batch;
mod conformance;
mod exploring;
mod give_up;
#[cfg(feature = "testing")]
pub(crate) mod kv;
mod replaying;
mod saga;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use axum::Router;
use envelope::{Event, EventType, FlowContext, Metadata, RawMessage, Subject, Timestamp, decode, encode, headers};
use futures_util::future::BoxFuture;
use sqlx::PgPool;
use uuid::Uuid;

use crate::admin::replay::Replayer;
use crate::base::config::Config;
use crate::base::lifecycle::Lifecycle;
use crate::delivery::{Delivery, Incoming, Next, Registry, Verdict};
use crate::handler::mesh::Mesh;
use crate::handler::timer::{self, Progress, Timer};
use crate::postgres::schema;
use crate::runtime::service::Service;
use crate::runtime::startup::{self, Process, Role};
use crate::store::postgres::SqlInbox;
use crate::{Failure, Publisher, http};

#[doc(hidden)]
pub use crate::base::patience::HandlerTimeout;
pub use conformance::{ConformanceError, Declared, Rule, conformance};
pub use exploring::explore;
pub use kv::RunningKv;
pub use saga::SagaTest;

/// Migrates a test database for a service, as `<service> migrate` does.
///
/// # Errors
/// When the URL cannot be read or a migration fails.
pub async fn migrate(service: &Service, url: &str) -> anyhow::Result<()> {
    let url: crate::base::config::DatabaseUrl = url.parse().map_err(anyhow::Error::msg)?;
    schema::migrate_service(&url.connect_options("migrate"), service.name, &service.migrations).await
}

/// A whole service running inside the test's process: consumer, relay, timers and HTTP. It installs no signal handlers and no
/// logging.
#[derive(Debug)]
pub struct Running {
    mesh: Mesh,
    lifecycle: Lifecycle,
    address: SocketAddr,
    drain: Duration,
}

impl Running {
    /// Starts `service` as its process would, against the real servers that `config` names. Use port 0.
    ///
    /// # Errors
    /// Any error that would make the process fail at start-up.
    pub async fn start(service: Service, config: Config) -> anyhow::Result<Self> {
        Self::start_as(service, config, Role::Serve).await
    }

    /// Starts only the relay of `service`.
    ///
    /// # Errors
    /// Any error that would make the process fail at start-up.
    pub async fn start_relay(service: Service, config: Config) -> anyhow::Result<Self> {
        Self::start_as(service, config, Role::Relay).await
    }

    /// Checks the dependencies of `service`, as `<service> check` does.
    ///
    /// # Errors
    /// The reason why the service cannot run.
    pub async fn check(service: &Service, config: &Config) -> anyhow::Result<()> {
        startup::check(service, config).await
    }

    /// Boxed, so that the runtime is not compiled again in every test program.
    #[inline(never)]
    fn start_as(service: Service, config: Config, role: Role) -> BoxFuture<'static, anyhow::Result<Self>> {
        Box::pin(async move {
            let process = Process::new(&service, role);
            let (address, mesh) = startup::start(service, &config, &process).await?;
            let mesh = mesh.context("the service has no database")?;
            Ok(Self { mesh, lifecycle: process.lifecycle, address, drain: config.process.drain })
        })
    }

    /// The address of the HTTP server.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The state that the service's HTTP handlers share.
    #[must_use]
    pub fn mesh(&self) -> &Mesh {
        &self.mesh
    }

    /// Commits one transaction that publishes these events, as an operation named `test` would. Each event's key must be a UUID.
    ///
    /// # Errors
    /// When an event is refused or the database fails.
    pub async fn publish<E: Event>(&self, events: &[E]) -> anyhow::Result<()> {
        let mut tx = self.mesh.begin("test", self.mesh.context().clock.draw_id()).await?;
        for event in events {
            tx.publish(event)?;
        }
        tx.commit().await?;
        Ok(())
    }

    /// Drains, as after SIGTERM.
    ///
    /// # Errors
    /// When in-flight work had to be interrupted.
    pub async fn stop(self) -> anyhow::Result<()> {
        self.lifecycle.drain(self.drain).await?;
        Ok(())
    }

    /// Stops immediately, as after a second Ctrl-C. Transactions in flight still run to completion.
    pub fn kill(self) {
        self.lifecycle.kill();
    }
}

/// Runs a service against a test database, with the test taking the place of the broker.
///
/// # Examples
/// ```
/// use sagamesh::testing::{TestBed, migrate};
/// use sagamesh::{Service, Verdict};
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # struct TripRequested { trip: String }
/// # impl envelope::Event for TripRequested {
/// #     const DOMAIN: &'static str = "trips"; const NAME: &'static str = "trip_requested";
/// #     const MAJOR: u16 = 1; const REVISION: u16 = 1;
/// #     fn key(&self) -> String { self.trip.clone() }
/// # }
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # struct FlightBooked { trip: String }
/// # impl envelope::Event for FlightBooked {
/// #     const DOMAIN: &'static str = "flights"; const NAME: &'static str = "flight_booked";
/// #     const MAJOR: u16 = 1; const REVISION: u16 = 1;
/// #     fn key(&self) -> String { self.trip.clone() }
/// # }
///
/// async fn books_a_flight(service: Service, database_url: &str) -> anyhow::Result<()> {
///     migrate(&service, database_url).await?;
///     let bed = TestBed::new(service, sqlx::PgPool::connect(database_url).await?);
///
///     let verdicts = bed.deliver(&TripRequested { trip: "T-1".into() }).await?;
///
///     assert_eq!(verdicts, [("book-flight", Verdict::Handled)]);
///     assert_eq!(bed.published::<FlightBooked>().await?.len(), 1);
///     Ok(())
/// }
/// ```
#[derive(Debug)]
pub struct TestBed {
    mesh: Mesh,
    registry: Registry,
    delivery: Delivery<SqlInbox>,
    replayer: Replayer<SqlInbox>,
    routes: Option<Router<Mesh>>,
    publishers: Vec<&'static str>,
    #[cfg(feature = "cron")]
    crons: Vec<Arc<crate::handler::cron::Cron>>,
    /// The simulated storage time of all messages. It is fixed, because a redelivered message was stored only once.
    stored_at: Timestamp,
}

impl TestBed {
    /// Creates a test bed for `service` on a throwaway database, which lasts as long as the first value.
    ///
    /// The tests of one program share a PostgreSQL server, and each service name is migrated once.
    ///
    /// # Errors
    /// When PostgreSQL cannot be installed or started, or a migration fails.
    pub async fn start(service: Service) -> anyhow::Result<(sagamesh_testkit::TestDatabase, Self)> {
        let migrated = &service;
        let database =
            sagamesh_testkit::database(service.name, |url| async move { migrate(migrated, &url).await }).await?;
        if let Some(events) = service.sql_declarations() {
            events.record(&mut *database.pool().acquire().await?).await?;
        }
        let bed = Self::new(service, database.pool().clone());
        Ok((database, bed))
    }

    /// Creates a test bed for `service` on a migrated database.
    #[must_use]
    pub fn new(service: Service, pool: PgPool) -> Self {
        let context = service.new_context();
        let inbox = SqlInbox::new(pool.clone(), Arc::clone(&context));
        let delivery = Delivery::new(inbox, Arc::clone(&context), Duration::from_secs(600));
        let stored_at = context.clock.now();
        let mesh = Mesh::new(pool, context, Lifecycle::new()).recording(service.records_requests);
        let replayer = service.replayer(&mesh, true);
        Self {
            mesh,
            publishers: service.publishers(),
            registry: service.registry,
            delivery,
            replayer,
            routes: Some(service.routes),
            #[cfg(feature = "cron")]
            crons: service.crons,
            stored_at,
        }
    }

    /// The database pool, for assertions.
    #[must_use]
    pub fn pool(&self) -> &PgPool {
        self.mesh.pool()
    }

    /// The handle that [`Embedded::publisher`](crate::Embedded::publisher) gives, so that a test can call the application's own
    /// routes without NATS. [`TestBed::published`] returns their events.
    ///
    /// # Errors
    /// When the service does not declare this publisher.
    pub fn publisher(&self, name: &str) -> anyhow::Result<Publisher> {
        let declared = &self.publishers;
        anyhow::ensure!(
            declared.contains(&name),
            "the publisher `{name}` is not among the declared ones: {declared:?}"
        );
        Ok(Publisher::new(self.mesh.context(), name))
    }

    /// The HTTP routes of the service, ready to be called.
    ///
    /// # Errors
    /// When the process has another metrics recorder, or the router was already taken.
    pub fn router(&mut self) -> anyhow::Result<Router> {
        let routes = self.routes.take().ok_or_else(|| anyhow::anyhow!("the routes were taken before"))?;
        let metrics = crate::base::metrics::install()?;
        Ok(http::router(self.mesh.lifecycle().readiness(), routes.with_state(self.mesh.clone()), None, Some(metrics)))
    }

    /// Delivers an event with a fresh id to every subscriber of its type. Returns each subscriber's verdict.
    ///
    /// # Errors
    /// When the event cannot be encoded, or the database is not migrated.
    pub async fn deliver<E: Event>(&self, event: &E) -> anyhow::Result<Vec<(&'static str, Verdict)>> {
        self.deliver_with_context(event, &FlowContext::new()).await
    }

    /// Like [`TestBed::deliver`], for an event that has this context.
    ///
    /// # Errors
    /// When the event cannot be encoded.
    pub async fn deliver_with_context<E: Event>(
        &self,
        event: &E,
        context: &FlowContext,
    ) -> anyhow::Result<Vec<(&'static str, Verdict)>> {
        let mut raw = message(event, self.mesh.context().clock.draw_id())?;
        raw.headers.extend(context.headers());
        let verdicts = self.deliver_message(raw, false).await;
        if verdicts.iter().any(|(_, verdict)| matches!(verdict, Verdict::Retry(_))) {
            self.refuse_unmigrated().await?;
        }
        Ok(verdicts)
    }

    /// Without the runtime's tables, every delivery looks like an outage.
    async fn refuse_unmigrated(&self) -> anyhow::Result<()> {
        let select = sqlx::query_scalar!(r#"select to_regnamespace('mesh') is null as "is_missing!""#);
        let is_missing = select.fetch_one(self.pool()).await.unwrap_or(false);
        anyhow::ensure!(
            !is_missing,
            "the database lacks the schema mesh: call `sagamesh::testing::migrate`, or use `TestBed::start`"
        );
        Ok(())
    }

    /// Delivers a message as it would come from the stream. `redelivered` is whether the server marks it as a redelivery.
    pub async fn deliver_message(&self, raw: RawMessage, redelivered: bool) -> Vec<(&'static str, Verdict)> {
        let incoming = Arc::new(Incoming::new(raw, 1, self.stored_at, redelivered));
        let subscribed =
            incoming.subject_type().map(|event_type| self.registry.subscribed(&event_type)).unwrap_or_default();
        let mut verdicts = Vec::new();
        for subscriber in subscribed {
            let mut next = Next::on_arrival(&incoming);
            let delivered = self.delivery.deliver(&subscriber, &incoming, &mut next).await;
            verdicts.push((subscriber.name(), delivered.verdict));
        }
        verdicts
    }

    /// Returns the events of type `E` that are pending in the outbox, in commit order per key.
    ///
    /// # Errors
    /// When the database fails or an event cannot be decoded.
    pub async fn published<E: Event>(&self) -> anyhow::Result<Vec<(Metadata, E)>> {
        let messages = self.outbox(Some(EventType::of::<E>().to_string()), &[]).await?;
        messages.iter().map(|(_, message)| Ok(decode(message)?)).collect()
    }

    /// The rows of the outbox as the relay would publish them, each with its `seq`.
    async fn outbox(&self, event_type: Option<String>, except: &[i64]) -> anyhow::Result<Vec<(i64, RawMessage)>> {
        let rows = sqlx::query_as!(
            OutboxRow,
            r#"
            select seq, subject, headers, payload, occurred_at, key_version
            from mesh.outbox
            where ($1::text is null or event_type = $1) and seq <> all($2)
            order by seq
            "#,
            event_type,
            except,
        )
        .fetch_all(self.pool())
        .await?;
        rows.into_iter().map(|row| Ok((row.seq, row.into_message()?))).collect()
    }

    /// Runs one tick of a timer and commits it.
    ///
    /// # Errors
    /// The tick's failure.
    pub async fn tick<T: Timer>(&self, timer: &Arc<T>) -> Result<Progress, Failure> {
        timer::tick(Arc::<T>::clone(timer), self.pool().clone(), Arc::clone(self.mesh.context())).await
    }
}

struct OutboxRow {
    seq: i64,
    subject: String,
    headers: String,
    payload: Vec<u8>,
    occurred_at: time::OffsetDateTime,
    key_version: i64,
}

impl OutboxRow {
    fn into_message(self) -> anyhow::Result<RawMessage> {
        let mut list: Vec<(String, String)> = serde_json::from_str(&self.headers)?;
        list.push((headers::CE_TIME.to_owned(), Timestamp::from_offset(self.occurred_at).to_string()));
        list.push((headers::CE_SEQUENCE.to_owned(), format!("{:020}", self.key_version)));
        Ok(RawMessage { subject: self.subject, headers: list, body: self.payload })
    }
}

/// Runs the steps of a delivery that need no database: reads the envelope, finds the event's subscribers and decodes it for
/// each. Returns how many can decode it. For benchmarks.
#[must_use]
pub fn prepare(service: &Service, raw: RawMessage) -> usize {
    let incoming = Incoming::new(raw, 1, Timestamp::from_offset(time::OffsetDateTime::UNIX_EPOCH), false);
    let subscribed =
        incoming.subject_type().map(|event_type| service.registry.subscribed(&event_type)).unwrap_or_default();
    subscribed.into_iter().filter(|subscriber| Arc::clone(subscriber).prepare(&incoming, 1).is_ok()).count()
}

/// Builds the message that an event's own service would publish, as the first event of its key and the root of its flow.
///
/// # Errors
/// When the event cannot be encoded, or its key cannot be a header value.
pub fn message<E: Event>(event: &E, id: Uuid) -> anyhow::Result<RawMessage> {
    let metadata = Metadata { revision: E::REVISION, ..root_metadata(EventType::of::<E>(), event.key(), id) };
    let subject = Subject::new(&metadata.event_type, &metadata.key)?;
    Ok(RawMessage { subject: subject.as_str().to_owned(), headers: metadata.to_headers()?, body: encode(event)? })
}

fn root_metadata(event_type: EventType, key: String, id: Uuid) -> Metadata {
    Metadata {
        id,
        source: format!("urn:mesh:{}", event_type.domain),
        emitter: format!("{}/test@0", event_type.domain),
        event_type,
        time: Timestamp::from_offset(time::OffsetDateTime::UNIX_EPOCH),
        correlation_id: envelope::ids::flow(&key),
        key,
        revision: 1,
        causation_id: None,
        sequence: 1,
        hops: 0,
        trace: None,
        occurrence_id: None,
        extensions: Vec::new(),
    }
}
