//! The pull in use: what it yields, and when the next one is built.

use std::sync::Arc;

use async_nats::jetstream;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::durable::{DurableError, verify};
use super::pin::Pin;
use super::puller::{Puller, Source, Trouble};
use super::{Consumer, REBUILD, REBUILDS_BEFORE_CLIENT, WATCHDOG_EVERY};
use crate::base::clock::jittered;
use crate::base::lifecycle::Check;
use crate::base::metrics;
use crate::delivery::{Inbox, Registry};
use crate::nats::{AckConnection, Broker};

/// The pull in use, or when the next one is built.
pub(super) enum Pull {
    Open(Box<Puller>),
    Closed {
        failures: u32,
        due: Instant,
    },
    /// By a task: a silent server takes seconds to give up on, and what is in hand has to be kept alive meanwhile.
    Opening {
        failures: u32,
        task: AbortOnDropHandle<Built>,
    },
}

type Built = Result<Box<Puller>, DurableError>;

/// What comes next from the pull.
pub(super) enum NextStep {
    Message(Box<jetstream::Message>, Source),
    Trouble(Trouble),
    BuildDue,
    /// And how many failures came before.
    Built(Built, u32),
}

pub(super) async fn next(pull: &mut Pull, broker: &Broker) -> NextStep {
    match pull {
        Pull::Open(puller) => match puller.next(broker.events()).await {
            Ok(message) => NextStep::Message(Box::new(message), puller.source(broker.events())),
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

/// Verifies the durable and begins a pull, which asks for nothing before it is looked at.
async fn begin<C>(name: &'static str, broker: Arc<Broker>, registry: Registry<C>, pin: Option<Pin>) -> Built {
    let failed = |why| DurableError::Pull { name, why };
    let disconnects = broker.events().disconnects();
    let connection = broker.connection();
    let consumer = verify(&connection, name, &registry).await?;
    let acks = AckConnection::open(&broker, name).await;
    let acks = acks.map_err(|error| failed(format!("no connection for acknowledgements: {error}")))?;
    let begun = Puller::begin(&connection, acks, consumer, disconnects, pin).await;
    begun.map(Box::new).map_err(|error| failed(error.to_string()))
}

impl<I: Inbox> Consumer<I> {
    pub(super) fn rebuild(&mut self, trouble: &Trouble) {
        let Trouble { reason, detail } = trouble;
        tracing::warn!(consumer = self.name, reason, detail, "building the pull again");
        metrics::consumer_rebuilt(reason);
        // An ended pull is the mark of a dead client: count it as tried often enough to replace that too.
        let failures = if *reason == "ended" { REBUILDS_BEFORE_CLIENT } else { self.fruitless + 1 };
        self.closed(failures);
    }

    /// Ends the pull in order and takes over what still comes for its requests: left behind, that would come again only
    /// after `ack_wait`, behind newer messages of its keys.
    pub(super) async fn finish_pull(&mut self) {
        if let Pull::Open(puller) = &mut self.pull
            && self.broker.events().is_connected()
        {
            let (rest, source) = (puller.finish().await, puller.source(self.broker.events()));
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

    /// Starts to build a pull; after several failures with a fresh client.
    pub(super) async fn build(&mut self) {
        let Pull::Closed { failures, .. } = self.pull else { return };
        if !self.broker.events().is_connected() {
            // The client connects again by itself, and then there is no time to lose.
            self.readiness.fails(Check::Consumer, "not connected to NATS");
            self.pull = Pull::Closed { failures, due: Instant::now() + REBUILD.first };
            return;
        }
        if failures >= REBUILDS_BEFORE_CLIENT && self.broker.is_dead().await {
            let generation = self.broker.connection().generation;
            if let Err(error) = self.broker.replace(generation).await {
                tracing::warn!(error = &error as &dyn std::error::Error, "the NATS client could not be replaced");
            }
        }
        let task = tokio::spawn(begin(self.name, Arc::clone(&self.broker), self.registry.clone(), self.pin.clone()));
        self.pull = Pull::Opening { failures, task: AbortOnDropHandle::new(task) };
    }

    pub(super) fn built(&mut self, built: Built, failures: u32) {
        match built {
            Ok(puller) => {
                tracing::info!(consumer = self.name, "pulling");
                self.readiness.holds(Check::Consumer);
                self.last_message = Instant::now();
                self.fruitless = self.fruitless.saturating_add(1);
                self.pull = Pull::Open(puller);
            }
            Err(error) => {
                tracing::warn!(%error, failures, "the consumer waits");
                self.readiness.fails(Check::Consumer, error.to_string());
                self.closed(failures.saturating_add(1));
            }
        }
    }

    /// Compares a silent pull with what the server says: messages that wait while nothing comes mean a stalled pull.
    pub(super) async fn watch(&mut self) {
        let Pull::Open(puller) = &self.pull else { return };
        let (waiting, is_expected) = match puller.consumer.get_info().await {
            // Without room for more, what is missing is with another replica. So it is when that is the chosen one.
            Ok(info) => {
                let has_room = (info.num_ack_pending as i64) < info.config.max_ack_pending;
                let is_elsewhere = puller.pin.as_ref().is_some_and(|pin| pin.is_elsewhere(&info));
                (info.num_pending, has_room && !is_elsewhere)
            }
            // Whether the pull is alive, its heartbeats tell.
            Err(error) => return tracing::debug!(%error, "the durable could not be looked at"),
        };
        metrics::consumer_pending(waiting);
        // It ends by itself, with the time limit of a request.
        tokio::spawn(puller.acks.probe(self.name));
        let silent = self.last_message.elapsed() >= WATCHDOG_EVERY && self.lanes.len() == 0;
        if waiting > 0 && is_expected && silent && !self.is_resting {
            let detail = format!("{waiting} messages wait at the server and none comes");
            self.rebuild(&Trouble { reason: "stalled", detail });
        }
    }
}
