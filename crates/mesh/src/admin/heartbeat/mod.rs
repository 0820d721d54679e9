//! Publishes a heartbeat each second, and operational events as they occur.

mod message;
mod position;

use std::sync::Arc;
use std::time::Duration;

use async_nats::Client;
use envelope::Timestamp;
use protocol::heartbeat::{Outbox, Reach};
use serde::Serialize;
use sqlx::PgPool;
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior, interval};
use uuid::Uuid;

use crate::base::context::ServiceContext;
use crate::base::lifecycle::Lifecycle;
use crate::base::ops::OpsEvent;
use crate::delivery::Registry;
use crate::nats::stream::{Consumption, Stream};
use crate::nats::{Broker, fit};
use crate::store::postgres::dead_letter::counts;
use message::Identity;

/// The interval between heartbeats.
const EVERY: Duration = Duration::from_secs(1);

/// How often dead letters are counted.
const COUNT_DEAD_LETTERS_EVERY: Duration = Duration::from_secs(5);

/// How long a publish may wait for space in the client's buffer.
const PUBLISH_TIMEOUT: Duration = Duration::from_millis(200);

/// The age of the oldest pending event at which the relay counts as stalled, not merely busy with a burst.
const STALLED_AFTER_SECONDS: f64 = 30.0;

/// The subject of a service's heartbeats; its events are one token below.
fn subject(service: &str) -> String {
    format!("mesh.ops.{service}")
}

/// The state of the heartbeat task.
pub(crate) struct Beat {
    broker: Arc<Broker>,
    stream: Stream,
    context: Arc<ServiceContext>,
    lifecycle: Lifecycle,
    /// The service's database, to count dead letters in.
    pool: Option<PgPool>,
    identity: Identity,
}

/// An operational event with the identity of the process that reports it.
#[derive(Serialize)]
struct EventMessage<'a> {
    kind: &'static str,
    service: &'static str,
    build: &'static str,
    instance: Uuid,
    at: Timestamp,
    #[serde(flatten)]
    event: &'a OpsEvent,
}

/// Publishes heartbeats and operational events until the process stops.
pub(crate) async fn run(beat: Beat) {
    let mut tick = interval(EVERY);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut counting = Counting::default();
    let mut number = 0;
    let mut stalled = false;
    let ops = &beat.context.ops;
    while !beat.lifecycle.soft().is_cancelled() {
        tokio::select! {
            _ = tick.tick() => {
                number += 1;
                counting.start_if_due(&beat);
                beat.publish_heartbeat(number, &mut stalled).await;
                let now = beat.context.clock.now();
                for event in ops.take_counted() {
                    ops.emit(now, event);
                }
            }
            () = ops.news() => {}
            () = beat.lifecycle.soft().cancelled() => {}
        }
        beat.publish_events().await;
    }
}

impl Beat {
    /// Creates the task for a process with the subscribers in `registry`. Dead letters are counted in `pool`, if there is one.
    pub(crate) fn new<C>(
        context: &Arc<ServiceContext>,
        lifecycle: &Lifecycle,
        broker: &Arc<Broker>,
        pool: Option<PgPool>,
        registry: &Registry<C>,
    ) -> Self {
        let context = Arc::clone(context);
        let broker = Arc::clone(broker);
        let identity = Identity::new(registry, context.clock.now());
        let consumption = if identity.subscribers.is_empty() { Consumption::Nobody } else { Consumption::Subscribers };
        let stream = Stream::new(Arc::clone(&broker), context.name, consumption);
        Self { broker, stream, context, lifecycle: lifecycle.clone(), pool, identity }
    }

    async fn publish_heartbeat(&self, number: u64, stalled: &mut bool) {
        let ops = &self.context.ops;
        let client = self.broker.connection().client;
        let position = position::fetch(&self.stream, &*self.context.clock).await;
        let heartbeat = message::heartbeat(&self.context, &self.identity, number, position, self.reach());
        if let Some(event) = heartbeat.outbox.as_ref().and_then(|outbox| stall(outbox, stalled)) {
            ops.emit(heartbeat.at, event);
        }
        // A lost heartbeat is harmless: the next one carries the full state again.
        self.publish(&client, subject(self.context.name), &heartbeat).await;
    }

    async fn publish_events(&self) {
        let events = self.context.ops.take_events();
        let client = self.broker.connection().client;
        let mut lost = 0;
        for (at, event) in &events {
            let event_message = EventMessage {
                kind: "event",
                service: self.context.name,
                build: self.context.build,
                instance: self.context.instance,
                at: *at,
                event,
            };
            if !self.publish(&client, format!("{}.events", subject(self.context.name)), &event_message).await {
                lost += 1;
            }
        }
        if lost > 0 {
            tracing::debug!(lost, "operational events were dropped");
            self.context.ops.dropped(lost);
        }
    }

    /// Publishes over core NATS, without an acknowledgement. Returns whether the client accepted the message.
    async fn publish(&self, client: &Client, subject: String, content: &(impl Serialize + Sync)) -> bool {
        // While disconnected the client's buffer does not drain, and waiting for space would delay all later messages.
        if !self.broker.events().is_connected() {
            return false;
        }
        let Some(body) = serde_json::to_vec(content).ok().and_then(|body| fit(body.into(), client).ok()) else {
            return false;
        };
        matches!(tokio::time::timeout(PUBLISH_TIMEOUT, client.publish(subject, body)).await, Ok(Ok(())))
    }

    /// Returns the reachability of the database, if there is one, and of the broker.
    fn reach(&self) -> (Option<Reach>, Reach) {
        let report = self.lifecycle.readiness().report();
        let of = |name: &str| {
            let check = report.checks.iter().find(|check| check.name == name)?;
            Some(Reach { ok: check.ok, detail: check.detail.clone() })
        };
        let unknown = Reach { ok: false, detail: Some("not checked yet".to_owned()) };
        (of("database"), of("broker").unwrap_or(unknown))
    }
}

/// Counts dead letters in a separate task, so that a slow database does not delay heartbeats.
#[derive(Default)]
struct Counting {
    running: Option<JoinHandle<()>>,
    begun: Option<Instant>,
}

impl Counting {
    fn start_if_due(&mut self, beat: &Beat) {
        let due = self.begun.is_none_or(|begun| begun.elapsed() >= COUNT_DEAD_LETTERS_EVERY);
        let busy = self.running.as_ref().is_some_and(|running| !running.is_finished());
        let Some(pool) = beat.pool.clone().filter(|_| due && !busy) else { return };
        let context = Arc::clone(&beat.context);
        self.begun = Some(Instant::now());
        self.running = Some(tokio::spawn(async move {
            let has_none = context.latest_poll.shows(|pending| !pending.has_failure);
            let counts = if has_none { Ok(Vec::new()) } else { context.links.bound(counts::look(&pool)).await };
            if let Some(counts) = context.background.record("heartbeat counts", counts) {
                context.ops.dead_letters(counts);
            }
        }));
    }
}

/// Returns a `RelayStalled` event at the start of each stall.
fn stall(outbox: &Outbox, stalled: &mut bool) -> Option<OpsEvent> {
    let now = outbox.oldest_seconds >= STALLED_AFTER_SECONDS;
    let begins = now && !*stalled;
    *stalled = now;
    begins.then(|| OpsEvent::RelayStalled {
        oldest_seconds: outbox.oldest_seconds,
        unsent: outbox.unsent,
        last_error: outbox.last_error.as_ref().map(|last| last.error.clone()),
    })
}

#[cfg(test)]
mod tests;
