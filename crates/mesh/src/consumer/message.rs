//! A JetStream message in flight: its unsettled subscribers, and how it is acknowledged or returned to the broker.

use std::sync::Arc;
use std::time::Duration;

use async_nats::jetstream::message::{AckKind, Acker};
use async_nats::{Subject, jetstream};
use envelope::{RawMessage, Timestamp};
use tokio::time::timeout;

use super::lanes::Lanes;
use super::puller::Source;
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

/// Where a message is in the stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) bucket: usize,
    pub(super) sequence: u64,
}

impl Position {
    pub(super) fn of(incoming: &Incoming) -> Self {
        Self { bucket: bucket_of(&incoming.raw().subject), sequence: incoming.stream_sequence() }
    }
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

impl<Context> Pending<Context> {
    /// Wraps a received message.
    pub(super) fn new(
        message: jetstream::Message,
        source: Source,
        registry: &Registry<Context>,
    ) -> Result<Self, NoMetadata> {
        let without = |why: String| NoMetadata { subject: message.subject.to_string(), why };
        let reply = message.reply.clone().ok_or_else(|| without("it has no reply subject".to_owned()))?;
        let info = message.info().map_err(|error| without(error.to_string()))?;
        let (sequence, delivered) = (info.stream_sequence, info.delivered);
        let stored_at = Timestamp::from_offset(info.published);
        let (message, acker) = message.split();
        let incoming = Incoming::new(raw(&message), sequence, stored_at, delivered > 1);
        Ok(Self { receipt: Some(Receipt { acker: Arc::new(acker), reply, source }), ..Self::read(incoming, registry) })
    }

    /// Wraps an event that was read from the stream.
    pub(super) fn read(incoming: Incoming, registry: &Registry<Context>) -> Self {
        let (next, position) = (Next::on_arrival(&incoming), Position::of(&incoming));
        let subscribers = incoming.subject_type().map(|it| registry.subscribed(&it)).unwrap_or_default();
        let open: Vec<_> = subscribers.into_iter().map(|subscriber| (subscriber, next)).collect();
        Self { has_subscribers: !open.is_empty(), incoming: Arc::new(incoming), open, position, receipt: None }
    }

    /// Adds the message to its key's lane, unless it is waiting there already.
    pub(super) fn queue(self, lanes: &mut Lanes<Self>) {
        let incoming = Arc::clone(&self.incoming);
        let may_be_queued = incoming.is_redelivery() || self.receipt.is_none();
        if may_be_queued && let Some(queued) = lanes.queued(incoming.key()).find(|queued| self.is_copy_of(queued)) {
            return queued.merge(self);
        }
        lanes.push(incoming.key(), self);
    }

    /// The id is compared too, because a restored stream uses sequences again.
    pub(super) fn is_copy_of(&self, other: &Self) -> bool {
        self.position == other.position && self.incoming.id() == other.incoming.id()
    }

    /// Takes the receipt of a later copy, and keeps what is known about the attempts.
    pub(super) fn merge(&mut self, copy: Self) {
        self.receipt = copy.receipt.or(self.receipt.take());
    }

    pub(super) fn position(&self) -> Position {
        self.position
    }

    /// Whether a handler may have begun the message, here or in an earlier process.
    pub(super) fn may_have_run(&self) -> bool {
        self.open.iter().any(|(_, next)| *next != Next::First)
    }

    /// The number of unsettled subscribers that call another system.
    pub(super) fn open_calls(&self) -> usize {
        self.open.iter().filter(|(subscriber, _)| subscriber.call_permits().is_some()).count()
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
        match timeout(ACK_TIMEOUT, source.acknowledge(reply.clone())).await {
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
        match timeout(ACK_TIMEOUT, acker.ack_with(AckKind::Nak(Some(delay)))).await {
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
