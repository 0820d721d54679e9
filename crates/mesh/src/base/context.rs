//! What every part of one service process shares.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::Notify;
use uuid::Uuid;

use super::background::Background;
use super::clock::SharedClock;
use super::history::History;
use super::links::Links;
use super::ops::Ops;

/// How long waits may go on whose connections lead to a server that is gone or replaced.
pub(crate) const GRACE: Duration = Duration::from_secs(10);

/// Identity and shared signals of one service process.
#[derive(Debug)]
pub struct ServiceContext {
    /// The service's name: the domain of its events, its NATS user and the name of its durable consumer.
    pub name: &'static str,
    /// Version of the binary, part of `ce-emitter`.
    pub build: &'static str,
    /// The id of this process among the service's replicas.
    pub instance: Uuid,
    /// Time, ids and randomness.
    pub clock: SharedClock,
    /// Wakes the relay after a commit.
    pub wake: Wake,
    /// The state and operational events that the process reports.
    pub ops: Ops,
    /// Raised by whoever finds a connection to the database dead.
    pub(crate) database_doubted: Notify,
    /// The connections to the database.
    pub(crate) links: Links,
    /// Whether the database agrees with the stream.
    pub(crate) history: History,
    /// Which background tasks are failing.
    pub(crate) background: Background,
}

impl ServiceContext {
    /// Creates a context for the service `name` in build `build`.
    #[must_use]
    pub fn new(name: &'static str, build: &'static str, clock: SharedClock) -> Arc<Self> {
        let instance = clock.draw_id();
        Arc::new(Self {
            name,
            build,
            instance,
            clock,
            wake: Wake::default(),
            ops: Ops::default(),
            database_doubted: Notify::new(),
            links: Links::default(),
            history: History::default(),
            background: Background::default(),
        })
    }

    /// Records which incarnation of the database a connection leads to. Older connections may still lead to the one before.
    pub(crate) fn saw_database(&self, incarnation: &str) {
        if self.history.saw(incarnation) {
            self.links.give_up(GRACE);
        }
    }
}

/// Notifies the relay of this process, and through it the relays of the other replicas, that events were committed.
///
/// The notification is a hint and may be lost: the relay also polls the outbox.
#[derive(Debug, Default)]
pub struct Wake {
    relay: Notify,
    peers: Notify,
    /// The relay of this process holds every lease: the other replicas need no hint.
    alone: AtomicBool,
}

impl Wake {
    /// Raised after a commit returned, never before.
    pub(crate) fn facts_committed(&self) {
        self.relay.notify_one();
        self.tell_peers();
    }

    /// The same when the relay of this process has the events already.
    pub(crate) fn tell_peers(&self) {
        if !self.alone.load(Ordering::Relaxed) {
            self.peers.notify_one();
        }
    }

    pub(crate) fn set_alone(&self, alone: bool) {
        self.alone.store(alone, Ordering::Relaxed);
    }

    /// Raised when another replica says so.
    pub(crate) fn peer_committed(&self) {
        self.relay.notify_one();
    }

    /// Waits for the next hint for the relay. A hint that came since the last wait returns at once.
    pub(crate) async fn for_relay(&self) {
        self.relay.notified().await;
    }

    /// Waits until there is something to tell the other replicas.
    pub(crate) async fn for_peers(&self) {
        self.peers.notified().await;
    }
}
