//! A JetStream message as the consumer keeps it: what is delivered from it, and how it is answered.

use std::sync::Arc;
use std::time::Duration;

use async_nats::jetstream::message::{AckKind, Acker};
use async_nats::{Subject, jetstream};
use envelope::{RawMessage, Timestamp};
use tokio::time::timeout;

use super::puller::Source;
use crate::delivery::{Delivery, ErasedSubscriber, Inbox, Incoming, Next};

/// How long an answer may wait for room in the client, which has none left after a long disconnection.
const ANSWER_PATIENCE: Duration = Duration::from_secs(1);

/// After which a place is delivered again that could not be acknowledged. Nobody waits for it but the durable's window.
const ONCE_MORE_AFTER: Duration = Duration::from_millis(100);

/// One message and the subscribers that have not settled it.
pub(super) struct Pending<Context> {
    pub(super) incoming: Arc<Incoming>,
    pub(super) open: Vec<(Arc<dyn ErasedSubscriber<Context>>, Next)>,
    /// Whether a subscriber hears it at all.
    pub(super) is_heard: bool,
    /// For every answer that settles nothing, and so may reach any stream.
    acker: Arc<Acker>,
    reply: Subject,
    source: Source,
}

/// Why a message could not be taken over.
#[derive(Debug, thiserror::Error)]
#[error("a message without JetStream metadata on `{subject}`: {why}")]
pub(super) struct NoMetadata {
    subject: String,
    why: String,
}

impl<Context> Pending<Context> {
    /// Takes over a message; `hearing` finds its subscribers.
    pub(super) fn new(
        message: jetstream::Message,
        source: Source,
        hearing: impl FnOnce(&Incoming) -> Vec<Arc<dyn ErasedSubscriber<Context>>>,
    ) -> Result<Self, NoMetadata> {
        let without = |why: String| NoMetadata { subject: message.subject.to_string(), why };
        let reply = message.reply.clone().ok_or_else(|| without("it asks for no answer".to_owned()))?;
        let info = message.info().map_err(|error| without(error.to_string()))?;
        let (sequence, delivered) = (info.stream_sequence, info.delivered);
        let stored_at = Timestamp::from_offset(info.published);
        let (message, acker) = message.split();
        let incoming = Arc::new(Incoming::new(raw(&message), sequence, stored_at, delivered > 1));
        let next = Next::on_arrival(&incoming);
        let open: Vec<_> = hearing(&incoming).into_iter().map(|subscriber| (subscriber, next)).collect();
        Ok(Self { is_heard: !open.is_empty(), incoming, open, acker: Arc::new(acker), reply, source })
    }

    /// How many of the subscribers that have not settled it call another system.
    pub(super) fn open_calls(&self) -> usize {
        self.open.iter().filter(|(subscriber, _)| subscriber.call_permits().is_some()).count()
    }

    /// Whether every subscriber that has not settled it has failed here. One that took too long and has not ended still has the
    /// delivery, and whoever wants to keep it would wait for its end.
    pub(super) fn has_failed<I: Inbox<Context = Context>>(&self, delivery: &Delivery<I>) -> bool {
        let failed = |(subscriber, next): &(Arc<dyn ErasedSubscriber<Context>>, Next)| {
            matches!(next, Next::Failed(_)) && !delivery.is_running(&self.incoming, subscriber.name())
        };
        !self.open.is_empty() && self.open.iter().all(failed)
    }

    /// Keeps it for the next try of those that failed. False when one could not be kept.
    pub(super) async fn leave<I: Inbox<Context = Context>>(&self, delivery: &Delivery<I>) -> bool {
        for (subscriber, next) in &self.open {
            let Next::Failed(attempt) = next else { return false };
            if !delivery.leave(subscriber.name(), &self.incoming, *attempt).await {
                return false;
            }
        }
        true
    }

    /// The message needs no further delivery. Only after everything about it is committed.
    ///
    /// Where its place may be another's by now, whatever is there is asked for once more: the inbox tells a repeat, and that is
    /// acknowledged.
    pub(super) async fn acknowledge(&self) {
        match timeout(ANSWER_PATIENCE, self.source.acknowledge(self.reply.clone())).await {
            Ok(true) => {}
            Ok(false) => self.hand_back(ONCE_MORE_AFTER).await,
            Err(_) => tracing::debug!(event = %self.incoming.id(), "the client has no room for an acknowledgement"),
        }
    }

    /// What keeps the message alive while a worker has it.
    pub(super) fn keep_alive(&self) -> KeepAlive {
        KeepAlive(Arc::clone(&self.acker))
    }

    /// The message goes back to the broker, for whoever asks next.
    ///
    /// A lost answer is repaired by redelivery and the inbox, so it is no error of the delivery.
    pub(super) async fn hand_back(&self, delay: Duration) {
        match timeout(ANSWER_PATIENCE, self.acker.ack_with(AckKind::Nak(Some(delay)))).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::debug!(%error, event = %self.incoming.id(), "an answer was not sent"),
            Err(_) => tracing::debug!(event = %self.incoming.id(), "the client has no room for an answer"),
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
