//! Follows what the durable consumer declares about the service's subscribers, which changes while a replica runs.
//!
//! A message that is acknowledged without a declared subscriber is lost to that subscriber. So a message starts only under
//! declarations that were read at most [`DECLARATIONS_AGE_MAX`] before it arrived, and `meshctl streams apply` waits that long
//! after it has added a subscriber. A message that the known filters do not cover proves them outdated, and waits for a new read.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use async_nats::jetstream::consumer::Config;
use protocol::nats::{DECLARATIONS_AGE_MAX, DeclaredSubscriber, KeyOrder, awaited_since, covers};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::durable::{as_json, filters};
use crate::base::lifecycle::Readiness;
use crate::base::metrics;
use crate::delivery::{DeclaredOrder, Delivery, Inbox, Registry};
use crate::nats::{Broker, STREAM};

/// The pause between reads while no message arrives. It ends before the declarations expire, so that the next message need not
/// wait for a read. The order setting also concerns parked deliveries.
const IDLE_READ_EVERY: Duration = DECLARATIONS_AGE_MAX.saturating_sub(Duration::from_millis(100));

/// How long a read may take before it is repeated. A request that was lost with its connection gets no answer.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause after a failed read.
const RETRY_AFTER: Duration = Duration::from_millis(250);

/// The subscribers that a consumer declares, by name.
pub(crate) fn declared_subscribers(config: &Config) -> BTreeMap<String, DeclaredSubscriber> {
    DeclaredSubscriber::all(&as_json(config))
}

/// The result of one read.
pub(super) struct Declared<Context> {
    /// The declared subscribers that this build lacks.
    pub(super) absent: Registry<Context>,
    filters: Vec<String>,
    /// The latest arrival of a message that may start under these declarations.
    valid_until: Instant,
}

/// The latest read, which is `None` before the first.
pub(super) type Latest<Context> = watch::Receiver<Option<Arc<Declared<Context>>>>;

/// The consumer's view of the declarations.
pub(super) struct Declarations<Context> {
    latest: Latest<Context>,
    /// The validity that the messages which have arrived need.
    needed: Instant,
    /// The validity that the reader aims for. It is ahead of `needed`, so that steady traffic never waits for a read.
    wanted: watch::Sender<Instant>,
    _reader: AbortOnDropHandle<()>,
}

impl<Context: Send + 'static> Declarations<Context> {
    /// Starts to read the declarations of the durable consumer `name`, and to pass its order setting on to the store.
    pub(super) fn follow<I: Inbox<Context = Context>>(
        name: &'static str,
        broker: Arc<Broker>,
        registry: Registry<Context>,
        delivery: Delivery<I>,
        readiness: Readiness,
    ) -> Self {
        let now = Instant::now();
        let (publish, latest) = watch::channel(None);
        let (wanted, wishes) = watch::channel(now);
        let reader = Reader { name, broker, registry, delivery, readiness, publish };
        Self { latest, needed: now, wanted, _reader: AbortOnDropHandle::new(tokio::spawn(reader.run(wishes, now))) }
    }

    pub(super) fn subscribe(&self) -> Latest<Context> {
        self.latest.clone()
    }

    /// Notes that a message has arrived on this subject.
    pub(super) fn note_arrival(&mut self, subject: &str, now: Instant) {
        let latest = self.latest.borrow().clone();
        let is_new = latest.as_ref().is_some_and(|read| !read.filters.iter().any(|filter| covers(filter, subject)));
        self.needed = self.needed.max(if is_new { now + DECLARATIONS_AGE_MAX } else { now });
        let wanted = self.needed.max(now + DECLARATIONS_AGE_MAX / 2);
        if latest.is_none_or(|read| read.valid_until < wanted) {
            self.wanted.send_replace(wanted);
        }
    }

    /// The declarations, if every message that has arrived may start under them.
    pub(super) fn current(&self) -> Option<Arc<Declared<Context>>> {
        self.latest.borrow().clone().filter(|read| read.valid_until >= self.needed)
    }

    /// Completes when [`current`](Self::current) has a value.
    pub(super) async fn until_current(&mut self) {
        let needed = self.needed;
        let has_ended =
            self.latest.wait_for(|read| read.as_ref().is_some_and(|read| read.valid_until >= needed)).await.is_err();
        if has_ended {
            // The reader ends only with the runtime.
            std::future::pending::<()>().await;
        }
    }

    /// Like [`until_current`](Self::until_current), for a process that is stopping and cannot wait for NATS to come back.
    pub(super) async fn wait_briefly(&mut self) {
        let _ = timeout(READ_TIMEOUT, self.until_current()).await;
    }
}

struct Reader<I: Inbox> {
    name: &'static str,
    broker: Arc<Broker>,
    registry: Registry<I::Context>,
    delivery: Delivery<I>,
    readiness: Readiness,
    publish: watch::Sender<Option<Arc<Declared<I::Context>>>>,
}

impl<I: Inbox> Reader<I> {
    async fn run(self, wanted: watch::Receiver<Instant>, started_at: Instant) {
        let subscribers: Vec<&'static str> = self.registry.iter().map(|subscriber| subscriber.name()).collect();
        let keep_order = self.delivery.inbox.keep_key_order(&subscribers, &self.delivery.order_setting);
        tokio::join!(self.read_when_wanted(wanted, started_at), keep_order);
    }

    async fn read_when_wanted(&self, mut wanted: watch::Receiver<Instant>, mut valid_until: Instant) {
        loop {
            let began = Instant::now();
            match self.read().await {
                Ok(config) => {
                    valid_until = began + DECLARATIONS_AGE_MAX;
                    self.adopt(&config, valid_until).await;
                }
                // The pull reports a lost connection and a missing consumer.
                Err(error) => {
                    tracing::debug!(error = format!("{error:#}"), "the declared subscribers could not be read");
                    sleep(RETRY_AFTER).await;
                }
            }
            let _ = timeout(IDLE_READ_EVERY, wanted.wait_for(|wanted| *wanted > valid_until)).await;
        }
    }

    async fn read(&self) -> anyhow::Result<Config> {
        anyhow::ensure!(self.broker.events().is_connected(), "not connected to NATS");
        let stream = self.broker.connection().jetstream.get_stream_no_info(STREAM).await?;
        Ok(timeout(READ_TIMEOUT, stream.consumer_info(self.name)).await.context("no answer")??.config)
    }

    async fn adopt(&self, config: &Config, valid_until: Instant) {
        let absent = self.registry.absent(&declared_subscribers(config));
        if I::QUEUES {
            self.follow_key_order(&as_json(config), &absent).await;
        }
        let filters = filters(config).into_iter().map(str::to_owned).collect();
        let before =
            self.publish.send_replace(Some(Arc::new(Declared { absent: absent.clone(), filters, valid_until })));
        for name in absent.iter().map(|subscriber| subscriber.name()) {
            if before.as_ref().is_none_or(|before| before.absent.named(name).is_none()) {
                tracing::info!(subscriber = name, "this build lacks a declared subscriber, and parks its deliveries");
            }
        }
    }

    /// Tells the store which absent subscribers hold back their keys, and reports for how long they have.
    async fn follow_key_order(&self, config: &protocol::nats::Config, absent: &Registry<I::Context>) {
        let now = self.delivery.context.clock.now().as_offset();
        let awaited_since = |name| awaited_since(config, name, now);
        let mut awaited = Vec::new();
        for name in absent.iter().map(|subscriber| subscriber.name()) {
            awaited.extend(awaited_since(name).map(|_| name));
            metrics::subscriber_awaited(name, awaited_since(name).unwrap_or_default());
        }
        // A subscriber that was retired while it was awaited.
        let before = self.publish.borrow().clone();
        for gone in before.iter().flat_map(|it| it.absent.iter()).filter(|it| absent.named(it.name()).is_none()) {
            metrics::subscriber_awaited(gone.name(), Duration::ZERO);
        }
        for name in self.registry.iter().map(|subscriber| subscriber.name()) {
            let unserved = awaited_since(name).filter(|_| !self.readiness.report().ready);
            metrics::subscriber_awaited(name, unserved.unwrap_or_default());
        }
        let absent = absent.iter().map(|subscriber| subscriber.name()).collect();
        self.delivery.order_setting.declare(DeclaredOrder { key_order: KeyOrder::of(config), absent, awaited }).await;
    }
}
