//! A JetStream message in flight: its unsettled subscribers, and how it is acknowledged or returned to the broker.

use std::sync::Arc;
use std::time::Duration;

use async_nats::jetstream::message::{AckKind, Acker};
use async_nats::{Subject, jetstream};
use envelope::{RawMessage, Timestamp};
use tokio::time::timeout;

use super::puller::Source;
use crate::delivery::{Delivery, ErasedSubscriber, Inbox, Incoming, Next};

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
    /// Sends naks and progress acknowledgements. They settle nothing, so they are safe even if the stream has been restored.
    acker: Arc<Acker>,
    reply: Subject,
    source: Source,
}

/// The error for a message that lacks JetStream metadata.
#[derive(Debug, thiserror::Error)]
#[error("a message without JetStream metadata on `{subject}`: {why}")]
pub(super) struct NoMetadata {
    subject: String,
    why: String,
}

impl<Context> Pending<Context> {
    /// Wraps a received message; `subscribed` finds its subscribers.
    pub(super) fn new(
        message: jetstream::Message,
        source: Source,
        subscribed: impl FnOnce(&Incoming) -> Vec<Arc<dyn ErasedSubscriber<Context>>>,
    ) -> Result<Self, NoMetadata> {
        let without = |why: String| NoMetadata { subject: message.subject.to_string(), why };
        let reply = message.reply.clone().ok_or_else(|| without("it has no reply subject".to_owned()))?;
        let info = message.info().map_err(|error| without(error.to_string()))?;
        let (sequence, delivered) = (info.stream_sequence, info.delivered);
        let stored_at = Timestamp::from_offset(info.published);
        let (message, acker) = message.split();
        let incoming = Arc::new(Incoming::new(raw(&message), sequence, stored_at, delivered > 1));
        let next = Next::on_arrival(&incoming);
        let open: Vec<_> = subscribed(&incoming).into_iter().map(|subscriber| (subscriber, next)).collect();
        Ok(Self { has_subscribers: !open.is_empty(), incoming, open, acker: Arc::new(acker), reply, source })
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
        match timeout(ACK_TIMEOUT, self.source.acknowledge(self.reply.clone())).await {
            Ok(true) => {}
            Ok(false) => self.hand_back(REDELIVERY_DELAY).await,
            Err(_) => tracing::debug!(event = %self.incoming.id(), "an ack was not sent: the client's buffer is full"),
        }
    }

    /// Returns a handle that sends progress acknowledgements while a worker has the message.
    pub(super) fn keep_alive(&self) -> KeepAlive {
        KeepAlive(Arc::clone(&self.acker))
    }

    /// Returns the message to the broker with a nak, for any replica to receive.
    ///
    /// Redelivery and the inbox make up for a lost nak, so a failure is only logged.
    pub(super) async fn hand_back(&self, delay: Duration) {
        match timeout(ACK_TIMEOUT, self.acker.ack_with(AckKind::Nak(Some(delay)))).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::debug!(%error, event = %self.incoming.id(), "a nak was not sent"),
            Err(_) => tracing::debug!(event = %self.incoming.id(), "a nak was not sent: the client's buffer is full"),
        }
    }
}

/// Tells the broker that a message is still being worked on.
pub(super) struct KeepAlive(Arc<Acker>);

impl KeepAlive {
    pub(super) async fn in_progress(&self) {
        if let Err(error) = self.0.ack_with(AckKind::Progress).await {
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
