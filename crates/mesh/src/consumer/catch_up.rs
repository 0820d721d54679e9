//! The stream, the durable consumer and the inbox, as [`ordering::catch_up`] reads them.

use std::ops::Range;
use std::sync::Arc;
use std::time::SystemTime;

use async_nats::jetstream::consumer::{DeliverPolicy, Info, SequenceInfo};
use async_nats::jetstream::message::AckKind;
use ordering::ConsumerPosition;
use ordering::catch_up::{Consumer, Events, Source, Start};

use super::declarations::Latest;
use super::durable::{filters, verify};
use super::message::{Pending, bucket_of};
use crate::delivery::{Inbox, Incoming, Registry};
use crate::nats::stream::{Consumption, Stream};
use crate::nats::{Broker, STREAM};

/// The messages of one subject that are read before the inbox is asked about them.
const PAGE: usize = 16;

pub(super) struct CatchUp<I: Inbox> {
    pub(super) name: &'static str,
    pub(super) broker: Arc<Broker>,
    pub(super) inbox: I,
    pub(super) registry: Registry<I::Context>,
    pub(super) declared: Latest<I::Context>,
}

pub(super) fn position(info: &SequenceInfo) -> ConsumerPosition {
    ConsumerPosition { number: info.consumer_sequence, sequence: info.stream_sequence }
}

impl<I: Inbox> Source for CatchUp<I> {
    type Message = Pending<I::Context>;
    type Error = anyhow::Error;

    async fn consumer(&self) -> anyhow::Result<Consumer> {
        let info = self.info().await?;
        let mut subjects = Vec::new();
        for filter in filters(&info.config) {
            if info.config.deliver_policy == DeliverPolicy::LastPerSubject {
                subjects.extend(self.stream().subjects(filter).await?.into_keys().map(|it| (bucket_of(&it), it)));
            } else {
                subjects.extend((0..ordering::BUCKETS).filter_map(|bucket| Some((bucket, narrow(filter, bucket)?))));
            }
        }
        let delivered = position(&info.delivered);
        let acknowledged = position(&info.ack_floor);
        Ok(Consumer { delivered, acknowledged, start: start(&info), subjects })
    }

    async fn next(&self, subject: &str, from: u64) -> anyhow::Result<Option<(u64, SystemTime)>> {
        Ok(self.stream().next_time(subject, from).await?.map(|(sequence, time)| (sequence, time.into())))
    }

    async fn events(&self, subject: &str, mut unread: Range<u64>) -> anyhow::Result<Events<Self::Message>> {
        let stream = self.stream();
        let mut events = Vec::new();
        while !unread.is_empty() {
            for message in stream.page(subject, &mut unread, PAGE).await? {
                let incoming = Incoming::new(message.raw, message.sequence, message.stored_at, false);
                // A message without a readable envelope has no key, and so no order to keep.
                let is_open = incoming.metadata().is_ok() && !self.is_settled(&incoming).await?;
                events.push((message.sequence, is_open.then(|| Pending::read(incoming, &self.registry))));
            }
        }
        Ok(events)
    }
}

impl<I: Inbox> CatchUp<I> {
    pub(super) async fn info(&self) -> anyhow::Result<Info> {
        Ok(verify(&self.broker.connection(), self.name, &self.registry).await?.cached_info().clone())
    }

    fn stream(&self) -> Stream {
        Stream::new(Arc::clone(&self.broker), self.name, Consumption::Subscribers)
    }

    /// Sends naks, which the server ignores for acknowledged messages. `number` is that of the latest delivery.
    pub(super) async fn ask_for_redelivery(&self, sequences: Vec<u64>, number: u64) -> anyhow::Result<()> {
        for sequence in sequences {
            // The server finds the message by its stream sequence. The delivery number only has to be above its floor.
            let subject = format!("$JS.ACK.{STREAM}.{}.1.{sequence}.{number}.0.0", self.name);
            self.broker.connection().client.publish(subject, AckKind::Nak(None).into()).await?;
        }
        Ok(())
    }

    async fn is_settled(&self, incoming: &Incoming) -> anyhow::Result<bool> {
        let Some(event_type) = incoming.subject_type() else { return Ok(true) };
        let mut subscribers = self.registry.subscribed(&event_type);
        // The replica that had the event may have had subscribers that this build lacks.
        let declared = self.declared.clone().wait_for(Option::is_some).await?.clone();
        subscribers.extend(declared.iter().flat_map(|declared| declared.absent.subscribed(&event_type)));
        for subscriber in subscribers {
            if !self.inbox.is_concluded(incoming.id(), subscriber.name()).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

fn start(info: &Info) -> Start {
    match info.config.deliver_policy {
        DeliverPolicy::All => Start::Sequence(1),
        DeliverPolicy::ByStartSequence { start_sequence } => Start::Sequence(start_sequence),
        DeliverPolicy::ByStartTime { start_time } => Start::Time(start_time.into()),
        DeliverPolicy::New => Start::Time(info.created.into()),
        DeliverPolicy::Last => Start::LastBefore(info.created.into()),
        DeliverPolicy::LastPerSubject => Start::LastOfEachSubjectBefore(info.created.into()),
    }
}

/// Narrows a consumer's filter to one bucket. `None` if it matches no event of that bucket.
fn narrow(filter: &str, bucket: usize) -> Option<String> {
    let tokens = filter.split('.').filter(|token| *token != ">").chain(std::iter::repeat("*"));
    let subject = format!("{}.{bucket}", tokens.take(4).collect::<Vec<_>>().join("."));
    protocol::nats::covers(filter, &subject).then_some(subject)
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
