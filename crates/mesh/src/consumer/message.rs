//! A JetStream message in flight: its unsettled subscribers, and how it is acknowledged or returned to the broker.

use std::sync::Arc;
use std::time::Duration;

use async_nats::jetstream::message::{AckKind, Acker};
use async_nats::{Subject, jetstream};
use envelope::{RawMessage, Timestamp};
use ordering::{Message, Position, Tenant};
use tokio::time::timeout;

use super::puller::Source;
use crate::base::patience;
use crate::delivery::{Delivery, ErasedSubscriber, Inbox, Incoming, Next, Registry};

/// How long an ack or nak may wait for space in the client's buffer, which is full after a long disconnection.
const ACK_TIMEOUT: Duration = Duration::from_secs(1);

/// The redelivery delay of a message that could not be acknowledged. Until then it only occupies the acknowledgement window.
const REDELIVERY_DELAY: Duration = Duration::from_millis(100);

/// One message and the subscribers that have not settled it.
pub(super) struct Pending<Context> {
    pub(super) incoming: Arc<Incoming>,
    pub(super) open: Vec<(Arc<dyn ErasedSubscriber<Context>>, Next)>,
    /// Whether the message has any subscriber.
    pub(super) has_subscribers: bool,
    /// Whether the declared subscribers that this build lacks have been added to `open`.
    has_absent: bool,
    pub(super) tenant: Option<Tenant>,
    position: Position,
    /// `None` for an event that was read from the stream, until the broker delivers it.
    receipt: Option<Receipt>,
}

/// The means to answer one delivery.
struct Receipt {
    /// Sends naks and progress acknowledgements. They settle nothing, so they are safe even if the stream has been restored.
    acker: Arc<Acker>,
    reply: Subject,
    source: Source,
}

/// The bucket in which a subject ends. A subject without one counts as bucket 0, whose owner parks the message.
pub(super) fn bucket_of(subject: &str) -> usize {
    let bucket = subject.rsplit('.').next().and_then(|token| token.parse::<u32>().ok());
    bucket.filter(|bucket| *bucket < envelope::BUCKETS).unwrap_or(0) as usize
}

/// The error for a message that lacks JetStream metadata.
#[derive(Debug, thiserror::Error)]
#[error("a message without JetStream metadata on `{subject}`: {why}")]
pub(super) struct NoMetadata {
    subject: String,
    why: String,
}

/// A message as the consumer has delivered it.
pub(super) struct Arrived {
    pub(super) delivery: ordering::Delivery,
    message: jetstream::Message,
    reply: Subject,
    stored_at: Timestamp,
    is_redelivery: bool,
}

impl Arrived {
    /// Reads the metadata of a delivery by the durable consumer `name`.
    pub(super) fn new(message: jetstream::Message, name: &str) -> Result<Self, NoMetadata> {
        let without = |why: String| NoMetadata { subject: message.subject.to_string(), why };
        let reply = message.reply.clone().ok_or_else(|| without("it has no reply subject".to_owned()))?;
        let info = message.info().map_err(|error| without(error.to_string()))?;
        if info.consumer != name {
            return Err(without(format!("it is from the consumer {}", info.consumer)));
        }
        let position = Position { bucket: bucket_of(&message.subject), sequence: info.stream_sequence };
        let delivery = ordering::Delivery { number: info.consumer_sequence, position };
        let stored_at = Timestamp::from_offset(info.published);
        let is_redelivery = info.delivered > 1;
        Ok(Self { delivery, message, reply, stored_at, is_redelivery })
    }
}

impl<Context> Message for Pending<Context> {
    fn key(&self) -> &str {
        self.incoming.key()
    }

    fn position(&self) -> Position {
        self.position
    }

    fn tenant(&self) -> Option<Tenant> {
        self.tenant
    }

    fn is_first_delivery(&self) -> bool {
        self.receipt.is_some() && !self.incoming.is_redelivery()
    }

    /// The id is compared too, because a restored stream uses sequences again.
    fn is_copy_of(&self, other: &Self) -> bool {
        self.position == other.position && self.incoming.id() == other.incoming.id()
    }

    /// Keeps what is known about the attempts.
    fn merge(&mut self, copy: Self) {
        self.receipt = copy.receipt.or(self.receipt.take());
    }

    fn may_have_run(&self) -> bool {
        self.open.iter().any(|(_, next)| *next != Next::First)
    }

    fn mark_as_tried(&mut self) {
        // Nothing shares an event that was just read.
        if let Some(incoming) = Arc::get_mut(&mut self.incoming) {
            incoming.mark_as_redelivered();
        }
        self.open.iter_mut().for_each(|(_, next)| *next = Next::Count);
    }
}

impl<Context> Pending<Context> {
    /// Wraps a received message.
    pub(super) fn new(arrived: Arrived, source: Source, registry: &Registry<Context>) -> Self {
        let Arrived { delivery, message, reply, stored_at, is_redelivery } = arrived;
        let (message, acker) = message.split();
        let incoming = Incoming::new(raw(&message), delivery.position.sequence, stored_at, is_redelivery);
        Self { receipt: Some(Receipt { acker: Arc::new(acker), reply, source }), ..Self::read(incoming, registry) }
    }

    /// Wraps an event that was read from the stream.
    pub(super) fn read(incoming: Incoming, registry: &Registry<Context>) -> Self {
        let position = Position { bucket: bucket_of(&incoming.raw().subject), sequence: incoming.stream_sequence() };
        let subscribers = incoming.subject_type().map(|it| registry.subscribed(&it)).unwrap_or_default();
        // Calls wait for their permits in the order of arrival, so one tenant starts no more than can run.
        let running_max = subscribers.iter().filter_map(|it| it.calls_max()).min().unwrap_or(usize::MAX);
        let tenant = subscribers.iter().find_map(|it| it.tenant(&incoming)).map(|id| Tenant { id, running_max });
        let open: Vec<_> = subscribers.into_iter().map(|it| (it, Next::on_arrival(&incoming))).collect();
        let incoming = Arc::new(incoming);
        let has_subscribers = !open.is_empty();
        Self { incoming, open, has_subscribers, has_absent: false, tenant, position, receipt: None }
    }

    /// Adds the message's subscribers among `absent`, when it starts for the first time. They are not known at its arrival.
    pub(super) fn add_absent(&mut self, absent: &Registry<Context>) {
        if std::mem::replace(&mut self.has_absent, true) || absent.is_empty() {
            return;
        }
        let subscribers = self.incoming.subject_type().map(|it| absent.subscribed(&it)).unwrap_or_default();
        self.has_subscribers |= !subscribers.is_empty();
        self.open.extend(subscribers.into_iter().map(|subscriber| (subscriber, Next::First)));
    }

    /// Whether the message may be parked with its backlog. One whose subject cannot be parsed becomes a dead letter instead.
    pub(super) fn may_queue<I: Inbox<Context = Context>>(&self, delivery: &Delivery<I>) -> bool {
        (self.has_subscribers || self.incoming.subject_type().is_some())
            && self.open.iter().all(|(subscriber, _)| delivery.may_queue(subscriber.name(), &self.incoming))
    }

    /// The number of unsettled subscribers that call another system.
    pub(super) fn open_calls(&self) -> usize {
        self.open.iter().filter(|(subscriber, _)| subscriber.kind().makes_requests()).count()
    }

    /// The subscriber for whom its worker holds a connection, if it needs one.
    pub(super) fn connection_holder(&self) -> Option<&'static str> {
        let mut subscribers = self.open.iter().map(|(subscriber, _)| subscriber);
        Some(subscribers.find(|subscriber| subscriber.kind().is_transaction_in_rust())?.name())
    }

    /// Whether every unsettled subscriber has failed in this process. A timed-out handler that is still running does not count:
    /// it holds the claim, so parking the delivery would block until it ends.
    pub(super) fn has_failed<I: Inbox<Context = Context>>(&self, delivery: &Delivery<I>) -> bool {
        let failed = |(subscriber, next): &(Arc<dyn ErasedSubscriber<Context>>, Next)| {
            matches!(next, Next::Failed(_)) && !delivery.is_running(&self.incoming, subscriber.name())
        };
        !self.open.is_empty() && self.open.iter().all(failed)
    }

    /// Parks the message for the next attempt of each failed subscriber. Returns false if any could not be parked.
    pub(super) async fn leave<I: Inbox<Context = Context>>(&self, delivery: &Delivery<I>) -> bool {
        for (subscriber, next) in &self.open {
            let Next::Failed(attempt) = next else { return false };
            if !delivery.leave(subscriber.name(), &self.incoming, *attempt).await {
                return false;
            }
        }
        true
    }

    /// Acknowledges the message. Call this only after all of its deliveries are committed.
    ///
    /// If its stream sequence may now belong to another message, this asks for a redelivery instead. The inbox then detects a
    /// duplicate, which is acknowledged.
    pub(super) async fn acknowledge(&self) {
        let Some(Receipt { reply, source, .. }) = &self.receipt else { return };
        match timeout(patience::limit(ACK_TIMEOUT), source.acknowledge(reply.clone())).await {
            Ok(true) => {}
            Ok(false) => self.hand_back(REDELIVERY_DELAY).await,
            Err(_) => tracing::debug!(event = %self.incoming.id(), "an ack was not sent: the client's buffer is full"),
        }
    }

    /// Returns a handle that sends progress acknowledgements while a worker has the message.
    pub(super) fn keep_alive(&self) -> KeepAlive {
        KeepAlive { acker: self.receipt.as_ref().map(|receipt| Arc::clone(&receipt.acker)), position: self.position }
    }

    /// Returns the message to the broker with a nak, for any replica to receive.
    ///
    /// Redelivery and the inbox make up for a lost nak, so a failure is only logged.
    pub(super) async fn hand_back(&self, delay: Duration) {
        let Some(Receipt { acker, .. }) = &self.receipt else { return };
        match timeout(patience::limit(ACK_TIMEOUT), acker.ack_with(AckKind::Nak(Some(delay)))).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::debug!(%error, event = %self.incoming.id(), "a nak was not sent"),
            Err(_) => tracing::debug!(event = %self.incoming.id(), "a nak was not sent: the client's buffer is full"),
        }
    }
}

/// Tells the broker that a message is still being worked on.
pub(super) struct KeepAlive {
    acker: Option<Arc<Acker>>,
    pub(super) position: Position,
}

impl KeepAlive {
    pub(super) async fn in_progress(&self) {
        if let Some(acker) = &self.acker
            && let Err(error) = acker.ack_with(AckKind::Progress).await
        {
            tracing::debug!(%error, "progress could not be reported");
        }
    }
}

fn raw(message: &async_nats::Message) -> RawMessage {
    let mut headers = Vec::with_capacity(message.headers.as_ref().map_or(0, async_nats::HeaderMap::len));
    for (name, values) in message.headers.iter().flat_map(async_nats::HeaderMap::iter) {
        let name: &str = name.as_ref();
        headers.extend(values.iter().map(|value| (name.to_owned(), value.as_str().to_owned())));
    }
    RawMessage { subject: message.subject.as_str().to_owned(), headers, body: message.payload.to_vec() }
}
