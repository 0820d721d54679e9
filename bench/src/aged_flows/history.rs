//! Generates 400 days of sign-ups and renewals, and fills the stream's 14 days with purchases.

use std::time::Duration;

use envelope::{EventType, Metadata, RawMessage, Subject, Timestamp, headers, ids};
use sagamesh::clock::{Clock, System};
use uuid::{Builder, Uuid};

use super::service::{Body, NAME, Ordered, Packed, Paid, RenewalDue, Shipped, Subscribed};

const DAY: Duration = Duration::from_secs(86_400);
pub(crate) const DAYS: u32 = 400;
/// An hour less than the stream keeps, so that nothing expires during the measurement.
const IN_STREAM: Duration = Duration::from_secs((14 * 24 - 1) * 3_600);
/// One subscription in this many renews weekly, and the others monthly.
const WEEKLY_ONE_IN: u32 = 4;
const EVENTS_OF_A_PURCHASE: u32 = 4;

pub(crate) struct History {
    /// The subscriptions, oldest first, and then the purchases.
    pub(crate) flows: Vec<Flow>,
    /// Each event's time, flow and number in that flow. Its position plus one is its stream sequence.
    pub(crate) events: Vec<(Timestamp, usize, u32)>,
    /// The number of events that the stream has dropped.
    pub(crate) expired: usize,
}

pub(crate) struct Flow {
    pub(crate) id: Uuid,
    pub(crate) is_subscription: bool,
    pub(crate) events: u32,
    pub(crate) last_sequence: i64,
    started_at: Timestamp,
    interval: Duration,
}

impl History {
    /// The history after `days` of the [`DAYS`] days.
    pub(crate) fn new(in_stream: u32, days: u32) -> Self {
        let now = System.now().as_offset();
        let horizon = Timestamp::from(now - IN_STREAM);
        let mut history = Self { flows: Vec::new(), events: Vec::new(), expired: 0 };
        let subscriptions = in_stream / 10 * days / DAYS;
        for number in 0..subscriptions {
            let age = DAY * days / subscriptions * (subscriptions - number);
            let interval = DAY * if number.is_multiple_of(WEEKLY_ONE_IN) { 7 } else { 30 };
            history.add(true, (now - age).into(), interval, 1 + age.div_duration_f64(interval) as u32);
        }
        history.expired = history.events.iter().filter(|(time, ..)| *time < horizon).count();
        let purchases = (in_stream - (history.events.len() - history.expired) as u32).div_ceil(EVENTS_OF_A_PURCHASE);
        for number in 0..purchases {
            let age = IN_STREAM / purchases * (purchases - number);
            history.add(false, (now - age).into(), Duration::from_millis(20), EVENTS_OF_A_PURCHASE);
        }
        history.events.sort_unstable();
        for (sequence, (_, flow, _)) in (1..).zip(&history.events) {
            history.flows[*flow].last_sequence = sequence;
        }
        history
    }

    fn add(&mut self, is_subscription: bool, started_at: Timestamp, interval: Duration, events: u32) {
        let position = self.flows.len();
        let random = std::array::from_fn(|_| fastrand::u8(..));
        let id = Builder::from_unix_timestamp_millis(started_at.unix_millis().unsigned_abs(), &random).into_uuid();
        let flow = Flow { id, is_subscription, events, last_sequence: 0, started_at, interval };
        self.events.extend((0..events).map(|number| (flow.time(number), position, number)));
        self.flows.push(flow);
    }
}

impl Flow {
    pub(crate) fn time(&self, number: u32) -> Timestamp {
        (self.started_at.as_offset() + self.interval * number).into()
    }

    pub(crate) fn event_id(&self, number: u32) -> Uuid {
        ids::derive(self.id, NAME, number)
    }

    /// The subscriber that handles an event of a subscription.
    pub(crate) fn subscriber(number: u32) -> &'static str {
        if number == 0 { "begin" } else { "renew" }
    }

    pub(crate) fn message(&self, number: u32) -> anyhow::Result<RawMessage> {
        let event_type = match (self.is_subscription, number) {
            (true, 0) => EventType::of::<Subscribed>(),
            (true, _) => EventType::of::<RenewalDue>(),
            (false, 0) => EventType::of::<Ordered>(),
            (false, 1) => EventType::of::<Paid>(),
            (false, 2) => EventType::of::<Packed>(),
            (false, _) => EventType::of::<Shipped>(),
        };
        let cause = number.checked_sub(1);
        let scheduler = cause.filter(|_| self.is_subscription).map(Self::subscriber);
        let metadata = Metadata {
            id: self.event_id(number),
            source: format!("urn:mesh:{NAME}"),
            event_type,
            time: self.time(number),
            key: self.id.to_string(),
            revision: 1,
            correlation_id: self.id,
            causation_id: cause.map(|cause| self.event_id(cause)),
            sequence: 0,
            emitter: format!("{NAME}/{}@{NAME}", scheduler.unwrap_or("request")),
            hops: cause.is_some().into(),
            trace: None,
            occurrence_id: None,
            extensions: Vec::from_iter(scheduler.map(|_| (headers::CE_SCHEDULED.to_owned(), true.to_string()))),
        };
        Ok(RawMessage {
            subject: Subject::new(&metadata.event_type, &metadata.key)?.to_string(),
            headers: metadata.to_headers()?,
            body: serde_json::to_vec(&Body::priced(self.id))?,
        })
    }
}
