//! Opens the consumer's pull, watches it for stalls, and rebuilds it after failures.

use std::sync::Arc;

use async_nats::jetstream;
use ordering::Crowding;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::durable::{DurableError, verify};
use super::peers::Peers;
use super::pin::Pin;
use super::puller::{Pulled, Puller, Source, Trouble};
use super::{Consumer, REBUILD, WATCHDOG_EVERY};
use crate::base::clock::jittered;
use crate::base::context::ServiceContext;
use crate::base::lifecycle::Check;
use crate::base::metrics;
use crate::delivery::{Inbox, Registry};
use crate::nats::{AckConnection, Broker};

/// The state of the consumer's pull.
pub(super) enum Pull {
    Open(Box<Puller>),
    Closed {
        failures: u32,
        due: Instant,
    },
    /// Opening runs in a task: an unresponsive server takes seconds to time out, and messages in flight must be kept alive
    /// meanwhile.
    Opening {
        failures: u32,
        task: AbortOnDropHandle<Built>,
    },
}

type Built = Result<Box<Puller>, DurableError>;

/// The next thing that the consumer loop must handle for the pull.
pub(super) enum NextStep {
    Message(Box<jetstream::Message>, Source),
    Announcement(bytes::Bytes),
    Trouble(Trouble),
    BuildDue,
    /// The result of opening a pull, and the number of earlier failures.
    Built(Built, u32),
}

pub(super) async fn next(pull: &mut Pull, broker: &Broker, wants_more: bool) -> NextStep {
    let is_open = matches!(pull, Pull::Open(_));
    tokio::select! {
        step = next_step(pull, broker, wants_more) => step,
        // The back-off and the pending requests were for that server.
        () = broker.server_given_up(), if !is_open => {
            *pull = Pull::Closed { failures: 0, due: Instant::now() };
            NextStep::BuildDue
        }
    }
}

async fn next_step(pull: &mut Pull, broker: &Broker, wants_more: bool) -> NextStep {
    match pull {
        Pull::Open(puller) => match puller.next(broker.events(), wants_more).await {
            Ok(Pulled::Message(message)) => NextStep::Message(message, puller.source(broker.events())),
            Ok(Pulled::Announcement(announcement)) => NextStep::Announcement(announcement),
            Err(trouble) => NextStep::Trouble(trouble),
        },
        Pull::Closed { due, .. } => {
            tokio::time::sleep_until(*due).await;
            NextStep::BuildDue
        }
        Pull::Opening { failures, task } => match task.await {
            Ok(built) => NextStep::Built(built, *failures),
            Err(error) => NextStep::Trouble(Trouble { reason: "error", detail: error.to_string() }),
        },
    }
}

/// Verifies the durable consumer and begins a pull, which sends no request until it is polled.
async fn begin<C>(context: Arc<ServiceContext>, broker: Arc<Broker>, registry: Registry<C>, pin: Option<Pin>) -> Built {
    let name = context.name;
    let failed = |why| DurableError::Pull { name, why };
    let disconnects = broker.events().disconnects();
    let connection = broker.connection();
    let consumer = verify(&connection, name, &registry).await?;
    let acks = AckConnection::open(&broker, name).await;
    let acks = acks.map_err(|error| failed(format!("no connection for acknowledgements: {error}")))?;
    let peers = Peers::join(&broker, &context, &consumer.cached_info().config).await;
    let peers = peers.map_err(|error| failed(error.to_string()))?;
    let begun = Puller::begin(&connection, acks, consumer, disconnects, pin, peers).await;
    begun.map(Box::new).map_err(|error| failed(error.to_string()))
}

impl<I: Inbox> Consumer<I> {
    pub(super) fn rebuild(&mut self, trouble: &Trouble) {
        let Trouble { reason, detail } = trouble;
        tracing::warn!(consumer = self.name, reason, detail, "building the pull again");
        metrics::consumer_rebuilt(reason);
        self.closed(self.empty_pulls + 1);
    }

    /// Drains the pull and queues its remaining messages. Otherwise they would be redelivered only after `ack_wait`, behind
    /// newer messages of their keys.
    pub(super) async fn finish_pull(&mut self) {
        self.send_acks().await;
        if let Pull::Open(puller) = &mut self.pull
            && self.broker.events().is_connected()
        {
            let rest = puller.finish().await;
            let source = puller.source(self.broker.events());
            rest.into_iter().for_each(|message| self.take(message, source.clone()));
        }
    }

    fn closed(&mut self, failures: u32) {
        if let Pull::Open(puller) = &mut self.pull {
            self.pin = puller.pin.take();
        }
        let pause = jittered(REBUILD.delay(failures), &*self.delivery.context.clock);
        self.pull = Pull::Closed { failures, due: Instant::now() + pause };
    }

    /// Starts building a pull.
    pub(super) fn build(&mut self) {
        let Pull::Closed { failures, .. } = self.pull else { return };
        if !self.broker.events().is_connected() {
            // The client reconnects automatically. Do not back off, so that pulling resumes as soon as it has.
            self.readiness.fails(Check::Consumer, "not connected to NATS");
            self.pull = Pull::Closed { failures, due: Instant::now() + REBUILD.first };
            return;
        }
        let context = Arc::clone(&self.delivery.context);
        let task = tokio::spawn(begin(context, Arc::clone(&self.broker), self.registry.clone(), self.pin.clone()));
        self.pull = Pull::Opening { failures, task: AbortOnDropHandle::new(task) };
    }

    pub(super) fn built(&mut self, built: Built, failures: u32) {
        match built {
            Ok(puller) => {
                tracing::info!(consumer = self.name, "pulling");
                self.readiness.holds(Check::Consumer);
                self.last_message = Instant::now();
                self.empty_pulls = self.empty_pulls.saturating_add(1);
                self.resume_share(&puller);
                let window = puller.consumer.cached_info().config.max_ack_pending;
                self.acks.set_window(window);
                self.crowding = Crowding::new(usize::try_from(window).unwrap_or(usize::MAX));
                self.pull = Pull::Open(puller);
            }
            Err(error) => {
                tracing::warn!(%error, failures, "the consumer waits");
                self.readiness.fails(Check::Consumer, error.to_string());
                self.closed(failures.saturating_add(1));
            }
        }
    }

    /// Whether this replica has a use for more messages.
    pub(super) fn wants_more(&self) -> bool {
        !self.is_paused
            && self.gaps.may_pull()
            && self.replica.as_ref().is_none_or(|replica| replica.share.buckets() > 0)
    }

    /// Rebuilds a pull that receives nothing although the server reports pending messages, or whose consumer now asks for
    /// another order.
    pub(super) async fn watch(&mut self) {
        let Pull::Open(puller) = &self.pull else { return };
        let info = match puller.consumer.get_info().await {
            Ok(info) => info,
            // The pull's heartbeats will show whether it is still alive.
            Err(error) => return tracing::debug!(%error, "the durable consumer's info could not be read"),
        };
        let waiting = info.num_pending;
        metrics::consumer_pending(waiting);
        // The request timeout ends this task.
        tokio::spawn(puller.acks.probe(self.name));
        // No messages are expected while another replica fills the acknowledgement window or holds the pin.
        let has_room = (info.num_ack_pending as i64) < info.config.max_ack_pending;
        let is_expected = has_room && !puller.pin.as_ref().is_some_and(|pin| pin.is_elsewhere(&info));
        let silent = self.last_message.elapsed() >= WATCHDOG_EVERY && self.lanes.is_empty();
        let has_order_changed = match puller.peers {
            Some(_) => !Peers::are_needed(&info.config),
            None => matches!(Peers::join(&self.broker, &self.delivery.context, &info.config).await, Ok(Some(_))),
        };
        if has_order_changed {
            self.finish_pull().await;
            self.rebuild(&Trouble { reason: "reconfigured", detail: format!("{} has changed", protocol::nats::ORDER) });
        } else if waiting > 0 && is_expected && silent && self.wants_more() {
            let detail = format!("{waiting} messages are pending at the server, but none is arriving");
            self.rebuild(&Trouble { reason: "stalled", detail });
        }
    }
}
