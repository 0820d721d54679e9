//! Pulls messages from the service's durable, runs them in lanes by key, answers the broker by verdict.
//!
//! Everything that was received and is not yet answered is kept alive with progress acknowledgements. A message that has to
//! be tried again waits here, at the head of its lane, so that order per key survives the retry; it goes back to the
//! broker only when the process stops. What came by a pull that has ended is not acknowledged ([`Source`]).

mod batching;
mod durable;
mod gate;
mod lanes;
mod message;
mod pin;
mod puller;
mod pulling;
mod resting;
mod work;
mod workers;

use std::sync::Arc;
use std::time::Duration;

use async_nats::jetstream;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use crate::base::backoff::Backoff;
use crate::base::lifecycle::Readiness;
use crate::base::metrics;
use crate::delivery::{Delivery, Inbox, Registry};
use crate::nats::{Broker, answers};
use batching::Sharing;
use gate::Gate;
use lanes::Lanes;
use message::Pending;
use pin::Pin;
use puller::Source;
use pulling::{NextStep, Pull, next};
use workers::Workers;

pub(crate) use durable::{DurableError, verify};

/// Pauses before the pull is built again.
const REBUILD: Backoff = Backoff { first: Duration::from_millis(250), longest: Duration::from_secs(4) };

/// Failed rebuilds in a row after which the client itself is suspected and replaced.
const REBUILDS_BEFORE_CLIENT: u32 = 3;

/// How often messages in hand are kept alive: a third of the shortest `ack_wait` that is accepted.
const PROGRESS_EVERY: Duration = Duration::from_secs(3);

/// How often a silent pull is compared with what the server says is waiting.
const WATCHDOG_EVERY: Duration = Duration::from_secs(10);

/// The delay with which unworked messages go back at shutdown: long enough for this process to be gone.
const HAND_BACK_DELAY: Duration = Duration::from_millis(100);

/// The consumer of one process.
pub(crate) struct Consumer<I: Inbox> {
    name: &'static str,
    broker: Arc<Broker>,
    registry: Registry<I::Context>,
    delivery: Delivery<I>,
    readiness: Readiness,
    gate: Arc<Gate>,
    lanes: Lanes<Pending<I::Context>>,
    workers: Workers<I::Context>,
    sharing: Sharing,
    pull: Pull,
    /// From the pull before.
    pin: Option<Pin>,
    last_message: Instant,
    /// Pulls in a row that were opened and yielded nothing before they failed.
    fruitless: u32,
    /// The database is away, so nothing is pulled.
    is_resting: bool,
}

impl<I: Inbox> Consumer<I> {
    /// A consumer of the durable `name` that runs `concurrency` keys at the same time.
    pub(crate) fn new(
        name: &'static str,
        broker: Arc<Broker>,
        registry: Registry<I::Context>,
        delivery: Delivery<I>,
        readiness: Readiness,
        concurrency: usize,
    ) -> Self {
        let shares = I::SHARES && registry.iter().any(|subscriber| subscriber.shares_transactions());
        let sharing = if shares { Sharing::new(registry.takes_batches_only()) } else { Sharing::none() };
        Self {
            name,
            broker,
            registry,
            delivery,
            readiness,
            gate: Arc::new(Gate::new()),
            lanes: Lanes::new(),
            workers: Workers::new(concurrency),
            sharing,
            pull: Pull::Closed { failures: 0, due: Instant::now() },
            pin: None,
            last_message: Instant::now(),
            fruitless: 0,
            is_resting: false,
        }
    }

    /// Delivers until `soft`; then hands back what was not started and finishes what was.
    pub(crate) async fn run(mut self, soft: CancellationToken) {
        let mut progress = interval(PROGRESS_EVERY);
        let mut watchdog = interval(WATCHDOG_EVERY);
        progress.set_missed_tick_behavior(MissedTickBehavior::Delay);
        watchdog.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let context = Arc::clone(&self.delivery.context);
        while !soft.is_cancelled() {
            let (now, is_verified) = (Instant::now(), context.history.is_verified());
            let warm_at = self.lanes.warm_up(now);
            self.delivery.held.are(self.lanes.held());
            self.start_workers();
            let due = self.workers.overdue_at().filter(|at| *at > now && self.lanes.ready() > 0);
            metrics::consumer_in_flight(self.lanes.running() as u64);
            self.delivery.context.ops.in_flight(self.lanes.running() as u64);
            tokio::select! {
                () = soft.cancelled() => {}
                next = next(&mut self.pull, &self.broker), if !self.is_resting => self.follow(next).await,
                Some(ended) = self.workers.next() => self.take_back(ended, &soft).await,
                () = sleep_until(warm_at.into_iter().chain(due).min()) => {}
                () = self.gate.opened(), if !self.gate.is_open() => {}
                () = context.history.verified(), if !is_verified => {}
                () = context.links.back(), if self.is_resting => (self.is_resting, self.last_message) = (false, Instant::now()),
                _ = progress.tick() => {
                    self.keep_alive().await;
                    self.follow_database().await;
                }
                _ = watchdog.tick() => self.watch().await,
            }
        }
        self.shut_down(&soft).await;
    }

    async fn follow(&mut self, next: NextStep) {
        match next {
            NextStep::Message(message, source) => self.take(*message, source),
            NextStep::Trouble(trouble) => self.rebuild(&trouble),
            NextStep::BuildDue => self.build().await,
            NextStep::Built(built, failures) => self.built(built, failures),
        }
    }

    /// Takes a message into its lane.
    fn take(&mut self, message: jetstream::Message, source: Source) {
        self.last_message = Instant::now();
        self.fruitless = 0;
        let registry = &self.registry;
        let hearing = |incoming: &crate::delivery::Incoming| {
            incoming.subject_type().map(|event_type| registry.hearing(&event_type)).unwrap_or_default()
        };
        match Pending::new(message, source, hearing) {
            Ok(pending) => {
                let key = pending.incoming.key().to_owned();
                self.lanes.push(&key, pending);
            }
            Err(error) => tracing::error!(%error, "not a message of the durable"),
        }
    }

    async fn keep_alive(&self) {
        // While disconnected nothing takes the reports, and waiting for room would hold up everything else.
        if !self.broker.events().is_connected() {
            return;
        }
        for message in self.workers.in_work() {
            message.in_progress().await;
        }
        for pending in self.lanes.waiting() {
            pending.keep_alive().in_progress().await;
        }
    }

    async fn shut_down(mut self, soft: &CancellationToken) {
        // Before anything is handed back: it would come back to this pull.
        self.finish_pull().await;
        let is_pinned = matches!(&self.pull, Pull::Open(puller) if puller.pin.is_some());
        if !is_pinned {
            self.hand_back().await;
        }
        let mut progress = interval(PROGRESS_EVERY);
        loop {
            // While a replica is pinned, the server puts what comes back to it behind what is there already: all is finished here.
            if is_pinned {
                self.start_workers();
            }
            tokio::select! {
                ended = self.workers.next() => match ended {
                    Some(ended) => self.take_back(ended, soft).await,
                    None => break,
                },
                // What runs on and what waits behind it would else come to somebody meanwhile.
                _ = progress.tick() => self.keep_alive().await,
            }
        }
        self.hand_back().await;
        self.leave_pull().await;
    }

    /// Gives up the pin, and sends what would otherwise be lost with the process in the buffers of its clients.
    async fn leave_pull(&self) {
        let mut are_acks_out = true;
        if let Pull::Open(puller) = &self.pull {
            are_acks_out = puller.acks.flush().await;
            puller.release().await;
        }
        let connection = self.broker.connection();
        let is_rest_out = answers(&connection.client, &connection.api).await;
        if !(are_acks_out && is_rest_out) {
            tracing::warn!("the last acknowledgements may not have reached the broker; the inbox absorbs the repeats");
        }
    }

    /// Empties the lanes that stand still: what has failed here is kept ahead of its key, the rest goes back to the broker.
    async fn hand_back(&mut self) {
        let mut keeps = true;
        for pending in self.lanes.drain() {
            // One that cannot be kept is enough: with the database away, each of them would take its time to fail.
            if keeps && pending.has_failed(&self.delivery) {
                keeps = pending.leave(&self.delivery).await;
                if keeps {
                    pending.acknowledge().await;
                    continue;
                }
            }
            pending.hand_back(HAND_BACK_DELAY).await;
        }
    }
}

async fn sleep_until(instant: Option<Instant>) {
    match instant {
        Some(instant) => tokio::time::sleep_until(instant).await,
        None => std::future::pending().await,
    }
}
