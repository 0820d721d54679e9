//! The last heartbeat of each running process.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use envelope::Timestamp;
use flows::Heartbeat;
use protocol::dead::Summary;
use protocol::heartbeat::{Handler, Outbox, Reach};
use serde::Deserialize;
use serde_json::Value;
use tokio::time::Instant;
use uuid::Uuid;

use crate::view::Subscriber;

/// Heartbeats come each second. A process that misses three is no longer listed.
const GONE_AFTER: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(crate) struct Heartbeats {
    beats: Mutex<BTreeMap<Uuid, Beat>>,
    /// Dead-letter counts by service. A service without a database omits them from its heartbeat, so the observer polls it.
    counted: Mutex<BTreeMap<String, Vec<Handler>>>,
    /// By service and subscriber, the parked deliveries that need a person. A heartbeat counts them together with
    /// those that go on by themselves.
    parked_for_good: Mutex<BTreeMap<String, BTreeMap<String, u64>>>,
    /// The services without a heartbeat that have given no other sign of life either.
    down: Mutex<BTreeSet<String>>,
    listening_since: Instant,
}

#[derive(Debug, Clone)]
pub(crate) struct Beat {
    /// The part that causes are derived from.
    pub(crate) heartbeat: Heartbeat,
    pub(crate) details: Details,
    pub(crate) received: Instant,
}

/// The part that is only shown. A service in another language may leave out any of it.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Details {
    pub(crate) build: String,
    pub(crate) started_at: Option<Timestamp>,
    pub(crate) outbox: Option<Outbox>,
    pub(crate) database: Option<Reach>,
    pub(crate) rollback: Option<protocol::status::Rollback>,
    pub(crate) nats: Option<Reach>,
    pub(crate) clock_offset_ms: Option<i64>,
    pub(crate) in_flight: u64,
    pub(crate) handlers: Vec<Handler>,
}

impl Heartbeats {
    pub(crate) fn new() -> Self {
        Self {
            beats: Mutex::default(),
            counted: Mutex::default(),
            parked_for_good: Mutex::default(),
            down: Mutex::default(),
            listening_since: Instant::now(),
        }
    }

    /// Whether a service is known not to run. One in another language may send heartbeats and answer no requests, so the
    /// observer must have listened for a while.
    pub(crate) fn is_down(&self, service: &str) -> bool {
        self.listening_since.elapsed() >= GONE_AFTER
            && self.down.lock().unwrap_or_else(PoisonError::into_inner).contains(service)
    }

    /// Whether a running service has no database.
    pub(crate) fn lacks_database(&self, service: &str) -> bool {
        let beats = self.beats.lock().unwrap_or_else(PoisonError::into_inner);
        beats.values().any(|beat| beat.heartbeat.service == service && beat.details.database.is_none())
    }

    pub(crate) fn set_down(&self, down: BTreeSet<String>) {
        *self.down.lock().unwrap_or_else(PoisonError::into_inner) = down;
    }

    /// Records a message from `mesh.ops.<service>` if it is a heartbeat. Operational events use the same subject.
    pub(crate) fn record(&self, subject: &str, payload: &[u8]) {
        let Ok(message) = serde_json::from_slice::<Value>(payload) else { return };
        let Ok(heartbeat) = Heartbeat::deserialize(&message) else { return };
        // NATS permissions protect the subject but not the body, so the two must name the same service.
        if message["kind"] == "heartbeat" && subject.strip_prefix("mesh.ops.") == Some(&heartbeat.service) {
            self.down.lock().unwrap_or_else(PoisonError::into_inner).remove(&heartbeat.service);
            let details = Details::deserialize(&message).unwrap_or_default();
            let mut beats = self.beats.lock().unwrap_or_else(PoisonError::into_inner);
            beats.retain(|_, beat| beat.received.elapsed() < GONE_AFTER);
            beats.insert(heartbeat.instance, Beat { heartbeat, details, received: Instant::now() });
        }
    }

    pub(crate) fn set_counted(&self, counted: BTreeMap<String, Vec<Handler>>) {
        *self.counted.lock().unwrap_or_else(PoisonError::into_inner) = counted;
    }

    /// Takes in the dead letters that a service has listed.
    pub(crate) fn set_dead_letters(&self, service: &str, letters: &[Summary]) {
        let mut counts: BTreeMap<String, u64> = BTreeMap::new();
        for letter in letters.iter().filter(|letter| letter.state == "parked") {
            *counts.entry(letter.subscriber.clone()).or_default() += 1;
        }
        self.parked_for_good.lock().unwrap_or_else(PoisonError::into_inner).insert(service.to_owned(), counts);
    }

    /// The number of a subscriber's deliveries that are [dead letters](flows::is_dead_letter).
    pub(crate) fn dead_letters(&self, service: &str, subscriber: &Subscriber) -> u64 {
        let listed = self.parked_for_good.lock().unwrap_or_else(PoisonError::into_inner);
        let parked = listed.get(service).and_then(|counts| counts.get(&subscriber.name)).copied().unwrap_or_default();
        // A service without parked deliveries is not listed again.
        subscriber.dead + parked.min(subscriber.parked)
    }

    pub(crate) fn by_service(&self) -> BTreeMap<String, Vec<Beat>> {
        let beats = self.beats.lock().unwrap_or_else(PoisonError::into_inner);
        let counted = self.counted.lock().unwrap_or_else(PoisonError::into_inner);
        let mut services: BTreeMap<String, Vec<Beat>> = BTreeMap::new();
        for beat in beats.values().filter(|beat| beat.received.elapsed() < GONE_AFTER) {
            let mut beat = beat.clone();
            beat.details.handlers.extend(counted.get(&beat.heartbeat.service).into_iter().flatten().cloned());
            services.entry(beat.heartbeat.service.clone()).or_default().push(beat);
        }
        services
    }
}
