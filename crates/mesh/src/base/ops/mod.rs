//! What an outsider can see of a running service without looking into its database: a heartbeat each second and
//! operational events, over plain NATS.
//!
//! It is off the critical path. Nothing here waits for a broker or a database: parts of the process leave what they know on
//! the [`Ops`] board, a task of its own tells it. What cannot be told is dropped and counted.

mod event;

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use control::heartbeat::{Handler, LastError, Outbox, Retrying};
use envelope::Timestamp;
use tokio::sync::Notify;
use tokio::time::Instant;
use uuid::Uuid;

use super::metrics;

pub use event::OpsEvent;

/// Events that wait to be told. One more is dropped: by then the broker has been away for long, or there are so many that
/// none is news.
pub(crate) const EVENTS_MAX: usize = 256;

/// How many waiting retries a heartbeat lists for one subscriber.
const LISTED_MAX: usize = 20;

/// The operational state and events that one process reports to observers.
///
/// Every method returns at once; a lock is held for a few instructions and never across an await.
#[derive(Debug, Default)]
pub struct Ops {
    board: Mutex<Board>,
    dropped: AtomicU64,
    pub(crate) in_flight: AtomicU64,
    /// Raised when there is an event to tell.
    news: Notify,
}

#[derive(Debug, Default)]
pub(crate) struct Board {
    events: VecDeque<(Timestamp, OpsEvent)>,
    /// Deliveries that wait for another try, by fact and subscriber.
    pub(crate) retrying: BTreeMap<(Uuid, &'static str), Retrying>,
    /// Duplicates since the last heartbeat, by subscriber.
    duplicates: BTreeMap<&'static str, u64>,
    /// Deliveries without effect since the last heartbeat, by subscriber and reason.
    skipped: BTreeMap<(&'static str, &'static str), u64>,
    pub(crate) outbox: Option<(Instant, Gauges)>,
    pub(crate) kept: Vec<Kept>,
    pub(crate) relay_trouble: Option<(Timestamp, String)>,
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

    /// A delivery waits for another try.
    pub(crate) fn retrying(&self, subscriber: &'static str, retrying: Retrying) {
        self.lock().retrying.insert((retrying.event_id, subscriber), retrying);
    }

    /// A delivery needs no further try.
    pub(crate) fn settled(&self, event_id: Uuid, subscriber: &'static str) {
        self.lock().retrying.remove(&(event_id, subscriber));
    }

    /// A fact came again to a subscriber that had settled it.
    pub(crate) fn duplicate(&self, subscriber: &'static str) {
        *self.lock().duplicates.entry(subscriber).or_default() += 1;
    }

    /// A handler decided to change nothing.
    pub(crate) fn skipped(&self, subscriber: &'static str, reason: &'static str) {
        *self.lock().skipped.entry((subscriber, reason)).or_default() += 1;
    }

    /// Keys that are being handled.
    pub(crate) fn in_flight(&self, deliveries: u64) {
        self.in_flight.store(deliveries, Ordering::Relaxed);
    }

    /// The numbers of the outbox as of now.
    pub(crate) fn outbox(&self, gauges: Gauges) {
        self.lock().outbox = Some((Instant::now(), gauges));
    }

    /// How many deliveries are kept as dead letters, by subscriber.
    pub(crate) fn kept(&self, kept: Vec<Kept>) {
        self.lock().kept = kept;
    }

    /// A publish failed.
    pub(crate) fn relay_trouble(&self, at: Timestamp, why: &str) {
        self.lock().relay_trouble = Some((at, why.to_owned()));
    }

    /// The outbox as it was last measured, for a heartbeat.
    pub(crate) fn outbox_now(&self) -> Option<Outbox> {
        let board = self.lock();
        let (taken, gauges) = board.outbox?;
        let last_error = board.relay_trouble.as_ref();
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
            let kept = board.kept.iter().find(|kept| kept.subscriber == **subscriber);
            Handler {
                subscriber: (*subscriber).to_owned(),
                watermark,
                retrying,
                retrying_count,
                parked: kept.map_or(0, |kept| kept.parked),
                dead: kept.map_or(0, |kept| kept.dead),
            }
        };
        subscribers.iter().map(handler).collect()
    }

    /// How many keys are being handled.
    pub(crate) fn in_flight_now(&self) -> u64 {
        self.in_flight.load(Ordering::Relaxed)
    }

    /// Waits until there is an event to tell.
    pub(crate) async fn news(&self) {
        self.news.notified().await;
    }

    pub(crate) fn take_events(&self) -> VecDeque<(Timestamp, OpsEvent)> {
        std::mem::take(&mut self.lock().events)
    }

    /// What was counted since it was last taken, as events.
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
        // The board is whole between any two statements, so a panic elsewhere does not spoil it.
        self.board.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The numbers of one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Gauges {
    /// Rows not yet acknowledged; an estimate from about 100,000 on.
    pub(crate) pending: u64,
    /// Age of the oldest of them.
    pub(crate) oldest: Duration,
    /// Rows that the relay gave up.
    pub(crate) failed: u64,
    /// Deliveries that were parked and need a person.
    pub(crate) parked: u64,
    /// Deliveries that were parked and go on by themselves, at most 100,000.
    pub(crate) going_on: u64,
    /// Deliveries that were given up, at most 100,000.
    pub(crate) dead: u64,
}

/// The numbers of one subscriber.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Kept {
    pub(crate) subscriber: String,
    pub(crate) parked: u64,
    pub(crate) dead: u64,
}
