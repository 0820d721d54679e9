//! Pulls messages from the service's durable consumer, runs them in lanes by key, and acknowledges them according to their
//! verdicts.
//!
//! Every message in flight is kept alive with progress acknowledgements. A message that must be retried waits here, at the head
//! of its lane, so that the retry preserves order per key; it returns to the broker only when the process stops. Messages from
//! a pull that has ended are not acknowledged ([`Source`]). The crate [`ordering`] makes the decisions, and
//! extends the order to all replicas.

mod ack_batch;
mod backlog;
mod catch_up;
mod declarations;
mod durable;
mod gaps;
mod gate;
mod message;
mod peers;
mod pin;
mod puller;
mod pulling;
mod resting;
mod share;
mod work;
mod workers;

use std::sync::Arc;
use std::time::Duration;

use async_nats::jetstream;
use futures_util::future::OptionFuture;
use ordering::{Crowding, Lanes, Message};
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use crate::base::backoff::Backoff;
use crate::base::lifecycle::Readiness;
use crate::base::metrics;
use crate::delivery::{Delivery, Inbox, Registry};
use crate::nats::{Broker, round_trip};
use ack_batch::AckBatch;
use declarations::Declarations;
use gaps::Gaps;
use gate::Gate;
use message::{Arrived, Pending};
use pin::Pin;
use puller::Source;
use pulling::{NextStep, Pull, next};
use share::Replica;
use workers::Workers;

pub(crate) use durable::{DurableError, verify_at_start};

/// The back-off before the pull is rebuilt.
const REBUILD: Backoff = Backoff { first: Duration::from_millis(250), longest: Duration::from_secs(4) };

/// How often messages in flight are kept alive: a third of the shortest accepted `ack_wait`.
const PROGRESS_EVERY: Duration = Duration::from_secs(3);

/// How often an idle pull is checked against the server's count of pending messages.
const WATCHDOG_EVERY: Duration = Duration::from_secs(10);

/// The redelivery delay of messages returned at shutdown: long enough for this process to exit.
const HAND_BACK_DELAY: Duration = Duration::from_millis(100);

/// The consumer of one process.
pub(crate) struct Consumer<I: Inbox> {
    name: &'static str,
    broker: Arc<Broker>,
    registry: Registry<I::Context>,
    delivery: Delivery<I>,
    declarations: Declarations<I::Context>,
    gaps: Gaps,
    readiness: Readiness,
    gate: Arc<Gate>,
    lanes: Lanes<Pending<I::Context>>,
    crowding: Crowding,
    workers: Workers<I::Context>,
    acks: AckBatch<Pending<I::Context>>,
    pull: Pull,
    /// The pin of the previous pull.
    pin: Option<Pin>,
    /// Present if order holds across replicas.
    replica: Option<Replica<I>>,
    last_message: Instant,
    /// The number of consecutive pulls that failed before yielding a message.
    empty_pulls: u32,
    /// Whether pulling is paused because the database is unavailable.
    is_paused: bool,
}

impl<I: Inbox> Consumer<I> {
    /// Creates a consumer that pulls from the durable consumer `name` and handles up to `concurrency` keys at a time.
    pub(crate) fn new(
        name: &'static str,
        broker: Arc<Broker>,
        registry: Registry<I::Context>,
        delivery: Delivery<I>,
        readiness: Readiness,
        concurrency: usize,
    ) -> Self {
        let shares = I::SHARES && registry.iter().any(|subscriber| subscriber.options().shares_transactions);
        Self {
            name,
            declarations: Declarations::follow(
                name,
                Arc::clone(&broker),
                registry.clone(),
                delivery.clone(),
                readiness.clone(),
            ),
            gaps: Gaps::watch(
                delivery.inbox.clone(),
                Arc::clone(&delivery.context),
                Arc::clone(&broker),
                readiness.clone(),
            ),
            broker,
            registry,
            delivery,
            readiness,
            gate: Arc::new(Gate::new()),
            lanes: Lanes::default(),
            crowding: Crowding::new(usize::MAX),
            workers: Workers::new(concurrency, shares),
            acks: AckBatch::new(),
            pull: Pull::Closed { failures: 0, due: Instant::now() },
            pin: None,
            replica: None,
            last_message: Instant::now(),
            empty_pulls: 0,
            is_paused: false,
        }
    }

    /// Delivers until `soft` is cancelled. Then returns unstarted messages to the broker and finishes the running ones.
    pub(crate) async fn run(mut self, soft: CancellationToken) {
        let mut progress = interval(PROGRESS_EVERY);
        let mut watchdog = interval(WATCHDOG_EVERY);
        progress.set_missed_tick_behavior(MissedTickBehavior::Delay);
        watchdog.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let context = Arc::clone(&self.delivery.context);
        while !soft.is_cancelled() {
            let is_verified = context.history.is_verified();
            let is_declared = self.declarations.current().is_some();
            if self.acks.is_due(Instant::now(), self.lanes.waiting().map(drop).chain(self.workers.in_work().map(drop)))
            {
                self.send_acks().await;
            }
            self.update_share(false).await;
            let now = Instant::now();
            let wants_more = self.wants_more();
            let retry_at = self.lanes.release_due(now.into_std()).map(Instant::from_std);
            let relieve_at = self.relieve_window(now);
            self.delivery.held.are(self.lanes.held());
            let due = self.workers.linger(self.lanes.ready(), now).or_else(|| {
                self.start_workers();
                self.workers.overdue_at(now).filter(|_| self.lanes.ready() > 0)
            });
            metrics::consumer_in_flight(self.lanes.running() as u64);
            self.delivery.context.ops.in_flight(self.lanes.running() as u64);
            tokio::select! {
                () = soft.cancelled() => {}
                next = next(&mut self.pull, &self.broker, wants_more), if !self.is_paused => self.follow(next),
                Some(()) = OptionFuture::from(self.replica.as_mut().map(|replica| replica.changed(&mut self.lanes))) => {}
                Some(ended) = self.workers.next() => self.finish_worker(ended, &soft).await,
                () = sleep_until([retry_at, relieve_at, due, self.acks.due_at()].into_iter().flatten().min()) => {}
                () = self.gate.opened(), if !self.gate.is_open() => {}
                () = context.history.verified(), if !is_verified => {}
                () = self.declarations.until_current(), if !is_declared => {}
                () = self.gaps.looked() => {}
                () = context.connections.freed(), if self.lanes.waiting_count() > 0 && self.workers.has_free_worker() => {}
                () = context.links.back(), if self.is_paused => {
                    self.is_paused = false;
                    self.last_message = Instant::now();
                }
                _ = progress.tick() => {
                    self.keep_alive().await;
                    self.follow_database().await;
                }
                _ = watchdog.tick() => self.watch().await,
            }
        }
        self.send_acks().await;
        if self.replica.as_ref().is_some_and(|replica| replica.share.has_available_peer()) {
            self.hand_over(&soft).await;
        } else {
            self.shut_down(&soft).await;
        }
        self.update_share(true).await;
        self.leave_pull().await;
        self.gaps.finish().await;
    }

    fn follow(&mut self, next: NextStep) {
        match next {
            NextStep::Message(message, source) => self.take(*message, source),
            NextStep::Announcement(announcement) => {
                self.replica.iter_mut().for_each(|replica| replica.receive(&announcement));
            }
            NextStep::Trouble(trouble) => self.rebuild(&trouble),
            NextStep::BuildDue => self.build(),
            NextStep::Built(built, failures) => self.built(built, failures),
        }
    }

    /// Queues a message in its key's lane.
    fn take(&mut self, message: jetstream::Message, source: Source) {
        self.last_message = Instant::now();
        self.empty_pulls = 0;
        self.declarations.note_arrival(&message.subject, self.last_message);
        self.gaps.note_arrival(self.last_message);
        let arrived = match Arrived::new(message, self.name) {
            Ok(arrived) => arrived,
            Err(error) => return tracing::error!(%error, "ignored a message that is not from the durable consumer"),
        };
        let delivery = arrived.delivery;
        let pending = || Pending::new(arrived, source, &self.registry);
        match &mut self.replica {
            Some(replica) => replica.share.deliver(delivery, pending, &mut self.lanes, self.last_message.into_std()),
            None => self.lanes.push(pending()),
        }
    }

    async fn keep_alive(&self) {
        // While disconnected the client's buffer does not drain, and waiting for space would block the consumer loop.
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

    /// Leaves each bucket to the other replicas as soon as its running deliveries have ended.
    async fn hand_over(&mut self, soft: &CancellationToken) {
        let mut progress = interval(PROGRESS_EVERY);
        while self.lanes.running() > 0 {
            self.update_share(true).await;
            tokio::select! {
                Some(ended) = self.workers.next() => self.finish_worker(ended, soft).await,
                Some(()) = OptionFuture::from(self.replica.as_mut().map(|replica| replica.changed(&mut self.lanes))) => {}
                _ = progress.tick() => self.keep_alive().await,
            }
        }
    }

    async fn shut_down(&mut self, soft: &CancellationToken) {
        // End the pull first, or it would receive the returned messages again.
        self.finish_pull().await;
        let is_pinned = matches!(&self.pull, Pull::Open(puller) if puller.pin.is_some());
        if is_pinned {
            self.declarations.wait_briefly().await;
        } else {
            self.hand_back().await;
        }
        let mut progress = interval(PROGRESS_EVERY);
        loop {
            // With a pinned replica, the server queues returned messages behind pending ones. Finish them here to preserve order.
            if is_pinned {
                self.start_workers();
            }
            tokio::select! {
                ended = self.workers.next() => match ended {
                    Some(ended) => self.finish_worker(ended, soft).await,
                    None => break,
                },
                // Otherwise running messages, and those queued behind them, would be redelivered to another replica meanwhile.
                _ = progress.tick() => self.keep_alive().await,
            }
        }
        self.hand_back().await;
    }

    /// Releases the pin and flushes the clients, whose buffers would otherwise be lost when the process exits.
    async fn leave_pull(&self) {
        let mut are_acks_out = true;
        if let Pull::Open(puller) = &self.pull {
            are_acks_out = puller.acks.flush().await;
            puller.release().await;
        }
        let connection = self.broker.connection();
        let is_rest_out = round_trip(&connection.client, &connection.api).await;
        if !(are_acks_out && is_rest_out) {
            tracing::warn!(
                "the last acknowledgements may not have reached the broker; the inbox deduplicates the redeliveries"
            );
        }
    }

    /// Empties the idle lanes. Failed messages are parked, so that they stay ahead in their keys; the rest return to the broker.
    async fn hand_back(&mut self) {
        let mut can_park = true;
        for pending in self.lanes.drain() {
            // Stop parking after the first failure: with the database unavailable, each attempt would wait for a timeout.
            if can_park && pending.has_failed(&self.delivery) {
                can_park = pending.leave(&self.delivery).await;
                if can_park {
                    pending.acknowledge().await;
                    continue;
                }
            }
            if let Some(replica) = &mut self.replica {
                replica.share.lost(pending.position());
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
