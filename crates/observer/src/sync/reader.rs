//! Reads the stream in batches, and detects when it has been recreated or restored.
//!
//! The client's ordered consumer would recreate itself after an outage and go on at the same sequence, even in a stream
//! that was restored meanwhile. This reader fails instead, and its successor checks the stream first.

use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use async_nats::jetstream;
use async_nats::jetstream::consumer::{AckPolicy, DeliverPolicy, PullConsumer, pull};
use async_nats::jetstream::stream::{RawMessageErrorKind, Stream};
use envelope::Timestamp;
use futures_util::StreamExt;
use time::OffsetDateTime;
use tokio::time::{sleep, timeout};

use crate::client::STREAM;
use crate::store::{Checkpoint, Message};

const BATCH_MESSAGES: usize = 4_000;
const BATCH_BYTES: usize = 4 << 20;
const LONG_POLL: Duration = Duration::from_secs(1);
/// A pull that is silent for this long was lost with its connection or its consumer.
const PULL_TIMEOUT: Duration = Duration::from_secs(3);
/// The server deletes an abandoned consumer, so the observer needs no right to delete any.
const INACTIVE_THRESHOLD: Duration = Duration::from_secs(30);

pub(super) struct Reader {
    stream: Stream<()>,
    consumer: PullConsumer,
    delivered: u64,
    linger: Duration,
    /// Messages after the last one that was delivered.
    pub(super) pending: u64,
}

/// Consecutive messages of the stream.
#[derive(Debug)]
pub(super) struct Batch {
    /// The messages that are events of a flow.
    pub(super) events: Vec<Message>,
    pub(super) last_sequence: u64,
    pub(super) last_stored_at_ns: i64,
    pub(super) pending: u64,
}

/// How the stream relates to a checkpoint.
#[derive(Debug, Clone, Copy)]
pub(super) enum Continuity {
    Same { created: OffsetDateTime, last_sequence: u64 },
    Broken { reason: &'static str },
}

impl Reader {
    pub(super) async fn open(jetstream: &jetstream::Context, after: u64) -> anyhow::Result<Self> {
        let stream = jetstream.get_stream_no_info(STREAM).await?;
        let config = pull::Config {
            description: Some("The observer".to_owned()),
            deliver_policy: DeliverPolicy::ByStartSequence { start_sequence: after + 1 },
            ack_policy: AckPolicy::None,
            inactive_threshold: INACTIVE_THRESHOLD,
            memory_storage: true,
            num_replicas: 1,
            ..pull::Config::default()
        };
        let consumer =
            stream.create_consumer(config).await.with_context(|| format!("cannot read the stream {STREAM}"))?;
        Ok(Self {
            stream,
            pending: consumer.cached_info().num_pending,
            consumer,
            delivered: 0,
            linger: linger_after(0),
        })
    }

    /// Compares the last message that was read with the one that the stream has at its sequence.
    pub(super) async fn check(&self, checkpoint: &Checkpoint) -> anyhow::Result<Continuity> {
        let info = self.stream.get_info().await.with_context(|| format!("cannot read the stream {STREAM}"))?;
        // PostgreSQL keeps microseconds only.
        let created = Timestamp::from(info.created).as_offset();
        let is_recreated = checkpoint.stream_created.is_some_and(|known| known != created);
        let sequence = checkpoint.stream_sequence;
        let is_same = sequence == 0
            || match self.stream.get_raw_message(sequence).await {
                Ok(message) => nanos(message.time) == checkpoint.stored_at_ns,
                // It may have expired, or been erased.
                Err(error) if error.kind() == RawMessageErrorKind::NoMessageFound => {
                    !is_recreated && sequence <= info.state.last_sequence
                }
                Err(error) => return Err(error).with_context(|| format!("cannot read message {sequence} of {STREAM}")),
            };
        Ok(match (is_same, is_recreated) {
            (true, _) => Continuity::Same { created, last_sequence: info.state.last_sequence },
            (false, true) => Continuity::Broken { reason: "stream_recreated" },
            (false, false) => Continuity::Broken { reason: "stream_restored" },
        })
    }

    /// Whether the stream holds a message after `sequence`. Its last sequence does not tell, since messages can be erased.
    pub(super) async fn has_after(&self, sequence: u64) -> anyhow::Result<bool> {
        match self.stream.raw_message_builder().sequence(sequence + 1).next_by_subject(">").send().await {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == RawMessageErrorKind::NoMessageFound => Ok(false),
            Err(error) => Err(error).with_context(|| format!("cannot read the stream {STREAM}")),
        }
    }

    /// The next messages; none when a second passes without any.
    pub(super) async fn next(&mut self) -> anyhow::Result<Option<Batch>> {
        if self.pending == 0 {
            sleep(self.linger).await;
        }
        let stored = self.consumer.fetch().max_messages(BATCH_MESSAGES).max_bytes(BATCH_BYTES).messages().await?;
        let (mut messages, _) = drain(stored).await;
        if messages.is_empty() {
            // This pull has no byte limit, so it also gets a message that is larger than a batch.
            let (next, error) = drain(self.consumer.batch().max_messages(1).expires(LONG_POLL).messages().await?).await;
            messages = error.map_or(Ok(next), Err)?;
        }
        self.linger = linger_after(messages.len());
        let mut events = Vec::with_capacity(messages.len());
        let mut last = None;
        for message in messages {
            let info = message.info().map_err(|error| anyhow!("a delivery without its sequence: {error}"))?;
            self.delivered += 1;
            ensure!(info.consumer_sequence == self.delivered, "a delivery of the stream was lost");
            self.pending = info.pending;
            last = Some((info.stream_sequence, nanos(info.published)));
            let raw = flows::raw_message(&message).normalized(info.published.into());
            let metadata = envelope::peek(&raw).ok().filter(|metadata| metadata.event_type.name != flows::ROUTE_PROBED);
            let stream_sequence = info.stream_sequence;
            let stored_at = info.published.into();
            events.extend(metadata.map(|metadata| Message { stream_sequence, stored_at, metadata, raw }));
        }
        let pending = self.pending;
        Ok(last.map(|(last_sequence, last_stored_at_ns)| Batch { events, last_sequence, last_stored_at_ns, pending }))
    }
}

/// How long events gather at the head of the stream after a batch. There are at most 20 commits a second, and under load, when flows
/// take longer, most still end within one batch, and are derived and written once.
fn linger_after(messages: usize) -> Duration {
    Duration::from_millis(match messages {
        0..8 => 50,
        8..400 => 250,
        400.. => 750,
    })
}

/// The messages of a pull, and the error that ended it. The server also ends it with an error at its byte limit.
async fn drain(mut pull: pull::Batch) -> (Vec<jetstream::Message>, Option<anyhow::Error>) {
    let mut messages = Vec::new();
    loop {
        match timeout(PULL_TIMEOUT, pull.next()).await {
            Ok(Some(Ok(message))) => messages.push(message),
            Ok(None) => return (messages, None),
            Ok(Some(Err(error))) => return (messages, Some(anyhow!("cannot read the stream {STREAM}: {error}"))),
            Err(_) => return (messages, Some(anyhow!("the stream {STREAM} does not answer"))),
        }
    }
}

fn nanos(time: OffsetDateTime) -> i64 {
    i64::try_from(time.unix_timestamp_nanos()).unwrap_or(i64::MAX)
}
