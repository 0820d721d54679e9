//! Delivers events in one shared transaction, as a service does under load.

use std::collections::HashSet;
use std::sync::Arc;

use anyhow::ensure;
use envelope::{Event, RawMessage};
use tracing::Span;

use super::{TestBed, message};
use crate::delivery::{Incoming, Next, Unit, Verdict};

/// The verdict of each subscriber of one event.
type Verdicts = Vec<(&'static str, Verdict)>;

impl TestBed {
    /// Delivers the events, with fresh ids, in one [shared transaction](crate::Subscriber::SHARES_TRANSACTIONS) that holds
    /// [deferred writes](crate::Tx::defer) back. Returns each subscriber's verdict, for each event. One event is enough.
    ///
    /// As in a service, the handlers run again if one of them fails after it has sent a statement. That delivery then runs
    /// alone, as does one that may not share a transaction.
    ///
    /// # Errors
    /// When an event cannot be encoded, or two have the same key.
    pub async fn deliver_batch<E: Event>(&self, events: &[E]) -> anyhow::Result<Vec<Verdicts>> {
        let messages = events.iter().map(|event| message(event, self.mesh.context().clock.draw_id()));
        let messages = messages.collect::<anyhow::Result<_>>()?;
        self.deliver_message_batch(messages).await
    }

    /// Like [`TestBed::deliver_batch`], for [messages](message), which may differ in type and context.
    ///
    /// # Errors
    /// When two messages have the same key.
    pub async fn deliver_message_batch(&self, messages: Vec<RawMessage>) -> anyhow::Result<Vec<Verdicts>> {
        let mut verdicts = vec![Verdicts::new(); messages.len()];
        let mut keys = HashSet::new();
        let mut deliveries = Vec::new();
        let mut units = Vec::new();
        for (index, raw) in messages.into_iter().enumerate() {
            let incoming = Arc::new(Incoming::new(raw, 1, self.stored_at, false));
            let key = incoming.key();
            ensure!(
                keys.insert(key.to_owned()),
                "a batch has one event of a key: deliver the next of `{key}` in another"
            );
            let subscribed =
                incoming.subject_type().map(|event_type| self.registry.subscribed(&event_type)).unwrap_or_default();
            for subscriber in subscribed {
                let is_shared = self.delivery.may_share(&subscriber, &incoming, Next::on_arrival(&incoming));
                if is_shared {
                    let subscriber = Arc::clone(&subscriber);
                    let incoming = Arc::clone(&incoming);
                    units.push(Unit { subscriber, incoming, span: Span::current() });
                }
                deliveries.push((index, subscriber, Arc::clone(&incoming), is_shared));
            }
        }
        let mut shared = self.delivery.deliver_batch(units).await.into_iter();
        for (index, subscriber, incoming, is_shared) in deliveries {
            let ended = if is_shared { shared.next().flatten() } else { None };
            let verdict = match ended {
                Some(verdict) => verdict,
                None => self.delivery.deliver(&subscriber, &incoming, &mut Next::on_arrival(&incoming)).await.verdict,
            };
            verdicts[index].push((subscriber.name(), verdict));
        }
        Ok(verdicts)
    }
}
