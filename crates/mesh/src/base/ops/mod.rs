//! Collects the data for heartbeats and operational events, which show a service's state without access to its database.
//!
//! This is off the critical path, and never waits for a broker or a database. Other modules record their state in [`Ops`], and
//! a separate task publishes it over core NATS. Events that cannot be published are dropped and counted.

mod event;

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use envelope::Timestamp;
use protocol::heartbeat::{Handler, LastError, Outbox, Retrying};
use tokio::sync::Notify;
use tokio::time::Instant;
use uuid::Uuid;

use super::metrics;

pub use event::OpsEvent;

/// The capacity of the event queue. Further events are dropped: by then the broker has long been unavailable, or there are so
/// many that more add no information.
pub(crate) const EVENTS_MAX: usize = 256;

/// How many waiting retries a heartbeat lists for one subscriber.
const LISTED_MAX: usize = 20;

/// How long a NATS server that was given up is reported. An operator can reach a replica only after it has moved.
const GIVEN_UP_REPORTED_FOR: Duration = Duration::from_secs(600);

/// The operational state and events that one process reports to observers.
///
/// Every method returns at once; a lock is held for a few instructions and never across an await.
#[derive(Debug, Default)]
pub struct Ops {
    board: Mutex<Board>,
    dropped: AtomicU64,
    pub(crate) in_flight: AtomicU64,
    /// Notified when an event is queued.
    news: Notify,
}

#[derive(Debug, Default)]
pub(crate) struct Board {
    events: VecDeque<(Timestamp, OpsEvent)>,
    /// Deliveries that wait for a retry, by event and subscriber.
    pub(crate) retrying: BTreeMap<(Uuid, &'static str), Retrying>,
    /// Duplicates since the last heartbeat, by subscriber.
    duplicates: BTreeMap<&'static str, u64>,
    /// Deliveries without effect since the last heartbeat, by subscriber and reason.
    skipped: BTreeMap<(&'static str, &'static str), u64>,
    pub(crate) outbox: Option<(Instant, Gauges)>,
    pub(crate) dead_letters: Vec<DeadLetterCounts>,
    pub(crate) relay_error: Option<(Timestamp, String)>,
    server_connections: Option<ServerConnections>,
    /// When and why the process last gave up a NATS server.
    server_given_up: Option<(Instant, String)>,
}

/// The connections of the whole database server, from all of its clients.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ServerConnections {
    /// The server's start in microseconds, which tells whether two services share a server.
    pub(crate) started: i64,
    /// The limit for roles without reserved connections.
    pub(crate) most: i64,
    pub(crate) open: i64,
    pub(crate) has_pooler: bool,
}

impl Ops {
    /// Reports an operational event. Never blocks: when the queue is full, the event is dropped and counted.
    pub fn emit(&self, at: Timestamp, event: OpsEvent) {
        let mut board = self.lock();
        if board.events.len() >= EVENTS_MAX {
            drop(board);
            self.dropped(1);
            return;
        }
        board.events.push_back((at, event));
        drop(board);
        self.news.notify_one();
    }

    /// Returns the number of operational events dropped since the process started.
    pub fn events_dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    pub(crate) fn dropped(&self, events: u64) {
        self.dropped.fetch_add(events, Ordering::Relaxed);
        metrics::ops_events_dropped(events);
    }

    /// Records that a delivery waits for a retry.
    pub(crate) fn retrying(&self, subscriber: &'static str, retrying: Retrying) {
        self.lock().retrying.insert((retrying.event_id, subscriber), retrying);
    }

    /// Records that a delivery needs no further retry.
    pub(crate) fn settled(&self, event_id: Uuid, subscriber: &'static str) {
        self.lock().retrying.remove(&(event_id, subscriber));
    }

    /// Counts a redelivery to a subscriber that had already settled the event.
    pub(crate) fn duplicate(&self, subscriber: &'static str) {
        *self.lock().duplicates.entry(subscriber).or_default() += 1;
    }

    /// Counts a delivery whose handler decided to change nothing.
    pub(crate) fn skipped(&self, subscriber: &'static str, reason: &'static str) {
        *self.lock().skipped.entry((subscriber, reason)).or_default() += 1;
    }

    /// Sets the number of keys being handled.
    pub(crate) fn in_flight(&self, deliveries: u64) {
        self.in_flight.store(deliveries, Ordering::Relaxed);
    }

    /// Records the current outbox gauges.
    pub(crate) fn outbox(&self, gauges: Gauges) {
        self.lock().outbox = Some((Instant::now(), gauges));
    }

    pub(crate) fn set_server_connections(&self, counted: Option<ServerConnections>) {
        self.lock().server_connections = counted;
    }

    pub(crate) fn server_connections(&self) -> Option<ServerConnections> {
        self.lock().server_connections
    }

    pub(crate) fn gave_up_server(&self, cause: String) {
        self.lock().server_given_up = Some((Instant::now(), cause));
    }

    /// Describes the NATS server that the process has given up recently, if any.
    pub(crate) fn server_given_up(&self) -> Option<String> {
        let (at, cause) = self.lock().server_given_up.clone().filter(|(at, _)| at.elapsed() < GIVEN_UP_REPORTED_FOR)?;
        Some(format!("{cause}, so a replica gave it up {} s ago", at.elapsed().as_secs()))
    }

    /// Sets the dead-letter counts by subscriber.
    pub(crate) fn dead_letters(&self, counts: Vec<DeadLetterCounts>) {
        self.lock().dead_letters = counts;
    }

    /// Records the relay's last publish error.
    pub(crate) fn relay_error(&self, at: Timestamp, why: &str) {
        self.lock().relay_error = Some((at, why.to_owned()));
    }

    /// The outbox as it was last measured, for a heartbeat.
    pub(crate) fn outbox_now(&self) -> Option<Outbox> {
        let board = self.lock();
        let (taken, gauges) = board.outbox?;
        let last_error = board.relay_error.as_ref();
        Some(Outbox {
            unsent: gauges.pending,
            oldest_seconds: gauges.oldest.as_secs_f64(),
            failed: gauges.failed,
            taken_seconds_ago: taken.elapsed().as_secs_f64(),
            last_error: last_error.map(|(at, error)| LastError { at: *at, error: error.clone() }),
        })
    }

    /// Each subscriber's retries and dead letters, for a heartbeat.
    pub(crate) fn handlers(&self, subscribers: &[&'static str], watermark: Option<u64>) -> Vec<Handler> {
        let board = self.lock();
        let handler = |subscriber: &&'static str| {
            let of_it = board.retrying.iter().filter(|((_, of), _)| of == subscriber);
            let mut retrying: Vec<Retrying> = of_it.map(|(_, retrying)| retrying.clone()).collect();
            let retrying_count = retrying.len() as u64;
            retrying.sort_by_key(|retrying| retrying.sequence);
            retrying.truncate(LISTED_MAX);
            let counts = board.dead_letters.iter().find(|counts| counts.subscriber == **subscriber);
            Handler {
                subscriber: (*subscriber).to_owned(),
                watermark,
                retrying,
                retrying_count,
                parked: counts.map_or(0, |counts| counts.parked),
                dead: counts.map_or(0, |counts| counts.dead),
            }
        };
        subscribers.iter().map(handler).collect()
    }

    /// How many keys are being handled.
    pub(crate) fn in_flight_now(&self) -> u64 {
        self.in_flight.load(Ordering::Relaxed)
    }

    /// Waits until an event is queued.
    pub(crate) async fn news(&self) {
        self.news.notified().await;
    }

    pub(crate) fn take_events(&self) -> VecDeque<(Timestamp, OpsEvent)> {
        std::mem::take(&mut self.lock().events)
    }

    /// Returns the duplicates and skips since the last call as events, and resets the counts.
    pub(crate) fn take_counted(&self) -> Vec<OpsEvent> {
        let mut board = self.lock();
        let duplicates = std::mem::take(&mut board.duplicates);
        let skipped = std::mem::take(&mut board.skipped);
        drop(board);
        let duplicate = |(subscriber, count): (&'static str, u64)| OpsEvent::DuplicateIgnored {
            subscriber: subscriber.to_owned(),
            count,
        };
        let skip = |((subscriber, reason), count): ((&'static str, &'static str), u64)| OpsEvent::SkippedByRule {
            subscriber: subscriber.to_owned(),
            reason: reason.to_owned(),
            count,
        };
        duplicates.into_iter().map(duplicate).chain(skipped.into_iter().map(skip)).collect()
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Board> {
        // The board is consistent between any two statements, so a poisoned lock is safe to use.
        self.board.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A snapshot of the outbox and dead-letter gauges.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Gauges {
    /// Rows not yet acknowledged; an estimate from about 100,000 on.
    pub(crate) pending: u64,
    /// Age of the oldest of them.
    pub(crate) oldest: Duration,
    /// Rows whose publish retries are exhausted.
    pub(crate) failed: u64,
    /// Parked deliveries that need an operator.
    pub(crate) parked: u64,
    /// Parked deliveries that are retried automatically, capped at 100,000.
    pub(crate) going_on: u64,
    /// Dead deliveries, capped at 100,000.
    pub(crate) dead: u64,
}

/// The dead-letter counts of one subscriber.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DeadLetterCounts {
    pub(crate) subscriber: String,
    pub(crate) parked: u64,
    pub(crate) dead: u64,
}
