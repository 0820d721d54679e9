//! Reads from the stream the unsettled events that the consumer delivered before a bucket's new owner was listening for it.
//!
//! Redeliveries would not do: they come late, behind newer events, and nothing tells when the last has arrived. Resetting the
//! consumer would repeat the events of all buckets, and in a cluster a reset races with deliveries that are being replicated.
//! A read settles nothing at the broker, so it cannot lose an event.

use std::sync::Arc;

use async_nats::jetstream::consumer::{DeliverPolicy, Info};
use async_nats::jetstream::message::AckKind;
use futures_util::{StreamExt, TryStreamExt, stream};

use super::intake::Missing;
use crate::consumer::durable::{filters, verify};
use crate::delivery::{Inbox, Incoming, Registry};
use crate::nats::stream::{Consumption, Stream};
use crate::nats::{Broker, STREAM};

/// The subjects that are read at the same time. Each message is a round trip.
const READERS: usize = 16;

/// The messages of one subject that are read before the inbox is asked about them.
const PAGE: usize = 16;

pub(super) struct CatchUp<I: Inbox> {
    pub(super) name: &'static str,
    pub(super) broker: Arc<Broker>,
    pub(super) inbox: I,
    pub(super) registry: Registry<I::Context>,
}

/// The result of a read.
pub(super) struct Read {
    /// In no particular order. The consumer's acknowledgement window limits their number.
    pub(super) unsettled: Vec<Incoming>,
    /// The consumer's acknowledgement floor.
    pub(super) floor: u64,
    pub(super) until: u64,
}

impl<I: Inbox> CatchUp<I> {
    /// Returns `None` if the server reported an outdated position of the consumer, so that the read has to be tried again.
    ///
    /// That is no error, because errors raise an alert. After a rewind with nothing to deliver, a correct position also looks
    /// outdated, until the next delivery.
    pub(super) async fn read(&self, missing: Missing) -> anyhow::Result<Option<Read>> {
        let consumer = verify(&self.broker.connection(), self.name, &self.registry).await?;
        let info = consumer.cached_info();
        let until = missing.last_sequence(info.delivered.consumer_sequence, info.delivered.stream_sequence);
        let Some(until) = until else { return Ok(None) };
        let (floor, mut reads) = (floor(info), Vec::new());
        for (bucket, after) in missing.after {
            let subjects = filters(&info.config).into_iter().filter_map(|filter| narrow(filter, bucket));
            reads.extend(subjects.map(|subject| self.read_subject(subject, after.max(floor), until, info)));
        }
        let unsettled = stream::iter(reads).buffer_unordered(READERS).try_concat().await?;
        Ok(Some(Read { unsettled, floor, until }))
    }

    async fn read_subject(
        &self,
        subject: String,
        after: u64,
        until: u64,
        info: &Info,
    ) -> anyhow::Result<Vec<Incoming>> {
        let stream = Stream::new(Arc::clone(&self.broker), self.name, Consumption::Subscribers);
        let (mut unsettled, mut unread) = (Vec::new(), after.saturating_add(1)..until + 1);
        while !unread.is_empty() {
            for message in stream.page(&subject, &mut unread, PAGE).await? {
                self.ask_for_redelivery(message.sequence, info).await?;
                let incoming = Incoming::new(message.raw, message.sequence, message.stored_at, false);
                // A message without a readable envelope has no key, and so no order to keep.
                if incoming.metadata().is_ok() && !self.is_settled(&incoming).await? {
                    unsettled.push(incoming);
                }
            }
        }
        Ok(unsettled)
    }

    /// Sends a nak, because only a delivery can be acknowledged. The server ignores it for an acknowledged message.
    async fn ask_for_redelivery(&self, sequence: u64, info: &Info) -> anyhow::Result<()> {
        // The server finds the message by its stream sequence. The delivery number only has to be above its floor.
        let subject = format!("$JS.ACK.{STREAM}.{}.1.{sequence}.{}.0.0", self.name, info.delivered.consumer_sequence);
        Ok(self.broker.connection().client.publish(subject, AckKind::Nak(None).into()).await?)
    }

    async fn is_settled(&self, incoming: &Incoming) -> anyhow::Result<bool> {
        for subscriber in incoming.subject_type().map(|it| self.registry.subscribed(&it)).unwrap_or_default() {
            if !self.inbox.is_concluded(incoming.id(), subscriber.name()).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// The sequence up to which nothing has to be read. Before its first acknowledgement, a consumer that began in the middle of
/// the stream may report a floor of 0, and the events before its start are not for the service.
fn floor(info: &Info) -> u64 {
    let is_known = info.ack_floor.stream_sequence > 0 || info.config.deliver_policy == DeliverPolicy::All;
    if is_known && info.num_ack_pending > 0 { info.ack_floor.stream_sequence } else { info.delivered.stream_sequence }
}

/// Narrows a consumer's filter to one bucket. `None` if it matches no event of that bucket.
fn narrow(filter: &str, bucket: usize) -> Option<String> {
    let tokens = filter.split('.').filter(|token| *token != ">").chain(std::iter::repeat("*"));
    let subject = format!("{}.{bucket}", tokens.take(4).collect::<Vec<_>>().join("."));
    nats_rules::covers(filter, &subject).then_some(subject)
}

#[cfg(test)]
mod tests {
    use super::narrow;

    #[test]
    fn a_filter_is_narrowed_to_the_events_of_one_bucket() {
        for (filter, narrowed) in [
            ("evt.a.b.v1.*", Some("evt.a.b.v1.7")),
            ("evt.a.b.v1.7", Some("evt.a.b.v1.7")),
            ("evt.a.>", Some("evt.a.*.*.7")),
            ("evt.a.b.v1.8", None),
            ("evt.a.b", None),
        ] {
            assert_eq!(narrow(filter, 7).as_deref(), narrowed, "{filter}");
        }
    }
}
