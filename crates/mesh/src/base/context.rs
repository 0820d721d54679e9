//! The state that all parts of a service process share.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::Notify;
use uuid::Uuid;

use super::alone::RunsAlone;
use super::background::Background;
use super::clock::{SharedClock, SimulatedTime};
use super::connections::Connections;
use super::declared::DeclaredContracts;
use super::history::History;
use super::isolation::Isolation;
use super::links::Links;
use super::lock_waits::LockWaits;
use super::ops::Ops;
use super::pending::{LatestPoll, Pending};
use super::recorded_tables::RecordedTables;
use super::undeclared::UndeclaredPublishers;

/// The grace period for operations on connections to a server that is gone or was replaced.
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
    /// Notified by any task that finds a database connection dead.
    pub(crate) database_suspect: Notify,
    /// The connections to the database.
    pub(crate) links: Links,
    /// The connections that deliveries hold.
    pub(crate) connections: Connections,
    pub(crate) lock_waits: LockWaits,
    pub(crate) latest_poll: LatestPoll,
    /// Whether the database agrees with the stream.
    pub(crate) history: History,
    /// Which background tasks are failing.
    pub(crate) background: Background,
    pub(crate) simulated_time: SimulatedTime,
    /// Set at the start, unless the service records no rows or runs in a sandbox.
    pub(crate) recorded_tables: OnceLock<RecordedTables>,
    /// Set for a service with a database, before it publishes.
    pub(crate) contracts: OnceLock<DeclaredContracts>,
    pub(crate) undeclared_publishers: UndeclaredPublishers,
    pub(crate) runs_alone: RunsAlone,
    /// Whether handlers' statements may share transactions in this database, as of the last check.
    pub(crate) is_database_plain: AtomicBool,
    /// True in a sidecar until its program has first passed a health check.
    pub(crate) awaits_program: AtomicBool,
    /// Set at the start, because the runtime's own connections hide it. A test bed uses the level of its pool's sessions.
    pub(crate) isolation: OnceLock<Isolation>,
    /// The only outside calls that may be made, while `explore` runs the demo requests.
    pub(crate) real_calls: Option<String>,
}

impl ServiceContext {
    /// Creates a context for the service `name` in build `build`.
    #[must_use]
    pub fn new(name: &'static str, build: &'static str, clock: SharedClock) -> Arc<Self> {
        let instance = clock.draw_id();
        // Events and dead letters name their build, so the digest there tells a replay which code has run a flow.
        let digest = std::env::var(capture::builds::DIGEST_VARIABLE).ok();
        let build = digest.map_or(build, |digest| capture::builds::with_digest(build, &digest).leak());
        Arc::new(Self {
            name,
            build,
            instance,
            clock,
            wake: Wake::default(),
            ops: Ops::default(),
            database_suspect: Notify::new(),
            links: Links::default(),
            connections: Connections::default(),
            lock_waits: LockWaits::default(),
            latest_poll: LatestPoll::default(),
            history: History::default(),
            background: Background::default(),
            simulated_time: SimulatedTime::default(),
            recorded_tables: OnceLock::new(),
            contracts: OnceLock::new(),
            undeclared_publishers: UndeclaredPublishers::default(),
            runs_alone: RunsAlone::default(),
            is_database_plain: AtomicBool::new(false),
            awaits_program: AtomicBool::new(false),
            isolation: OnceLock::new(),
            real_calls: std::env::var(capture::protocol::REAL_CALLS_VARIABLE).ok(),
        })
    }

    /// Sleeps for `pause`, and then until the task may have work. A task that has failed runs anyway, to show that it works again.
    pub(crate) async fn until_work(&self, task: &str, pause: Duration, has_work: fn(&Pending) -> bool) {
        tokio::time::sleep(pause).await;
        self.latest_poll.wait_while(|pending| !has_work(pending) && !self.background.has_failed(task)).await;
    }

    /// Records which incarnation of the database a connection reached. Older connections may still reach the previous one.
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
    /// Wakes the local relay and the other replicas. Call it only after the commit has returned.
    pub(crate) fn events_committed(&self) {
        self.relay.notify_one();
        self.notify_peers();
    }

    /// Wakes only the other replicas, for when the local relay already has the events.
    pub(crate) fn notify_peers(&self) {
        if !self.alone.load(Ordering::Relaxed) {
            self.peers.notify_one();
        }
    }

    pub(crate) fn set_alone(&self, alone: bool) {
        self.alone.store(alone, Ordering::Relaxed);
    }

    /// Wakes the local relay on a hint from another replica.
    pub(crate) fn peer_committed(&self) {
        self.relay.notify_one();
    }

    /// Waits for the next hint for the relay. A hint that came since the last wait returns at once.
    pub(crate) async fn for_relay(&self) {
        self.relay.notified().await;
    }

    /// Waits until a hint must be sent to the other replicas.
    pub(crate) async fn for_peers(&self) {
        self.peers.notified().await;
    }
}
