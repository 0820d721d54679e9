//! Facts out of the stream, by a consumer that leaves no trace.

use std::time::Duration;

use anyhow::Context;
use async_nats::jetstream::Message;
use async_nats::jetstream::consumer::{DeliverPolicy, pull};
use envelope::{Timestamp, ids};
use flows::RecordedEvent;
use futures_util::StreamExt;
use serde::Deserialize;
use serde_json::{Value, json};
use time::OffsetDateTime;
use uuid::Uuid;

use super::name::FlowName;
use crate::base::outcome::Failure;
use crate::base::output::Progress;
use crate::client::broker::Broker;

/// The one stream that carries all facts.
pub const STREAM: &str = crate::client::STREAM;

/// How far the clock that made an id may be ahead of the server's.
const CLOCK_OFFSET: Duration = Duration::from_secs(3_600);
/// Longest pause between two messages of a stream that has more.
const NEXT_WITHIN: Duration = Duration::from_secs(30);

/// An ordered consumer of the stream: no acknowledgements, and recreated by itself when a message is missing.
pub(crate) type Ordered = async_nats::jetstream::consumer::Consumer<pull::OrderedConfig>;

/// Opens an ordered consumer on facts of these subjects.
///
/// # Errors
/// When there is no stream or it cannot be read.
pub(crate) async fn open(broker: &Broker, filter: &str, from: DeliverPolicy) -> anyhow::Result<Ordered> {
    let config = pull::OrderedConfig {
        filter_subject: filter.to_owned(),
        deliver_policy: from,
        ..pull::OrderedConfig::default()
    };
    // Looked at first, because a missing stream has a remedy of its own.
    info(broker).await?;
    let stream = broker.jetstream.get_stream_no_info(STREAM).await?;
    stream.create_consumer(config).await.with_context(|| format!("cannot read the stream {STREAM}"))
}

/// Whether the stream holds anything that was stored before `time`.
pub(super) async fn holds_older(broker: &Broker, time: Timestamp) -> anyhow::Result<bool> {
    let state = info(broker).await?["state"].take();
    Ok(state["messages"] != 0 && Timestamp::deserialize(&state["first_ts"]).is_ok_and(|first| first < time))
}

async fn info(broker: &Broker) -> anyhow::Result<Value> {
    broker.api(&format!("STREAM.INFO.{STREAM}"), &json!({})).await.map_err(|error| {
        let remedy = if error.is_not_found() { "; `meshctl streams apply` makes it" } else { "" };
        error.during(format!("cannot read the stream {STREAM}{remedy}"))
    })
}

/// A reader that goes on with what comes. After an outage it goes on behind what it was told last.
pub(crate) struct Following {
    messages: pull::Ordered,
    /// What it is told nothing of.
    before: Option<Last>,
}

impl Following {
    /// Begins with everything that is stored.
    ///
    /// # Errors
    /// When there is no stream or it cannot be read.
    pub(crate) async fn from_the_first(broker: &Broker, filter: &str) -> anyhow::Result<Self> {
        let messages = open(broker, filter, DeliverPolicy::All).await?.messages().await?;
        Ok(Self { messages, before: None })
    }

    /// Begins with what is stored from now on.
    ///
    /// A consumer that has delivered nothing when an outage comes is made anew from the first message of the stream, whatever
    /// it was to begin with. So what was there before is told by its place.
    ///
    /// # Errors
    /// When there is no stream or it cannot be read.
    pub(crate) async fn from_now_on(broker: &Broker, filter: &str) -> anyhow::Result<Self> {
        let last = Last::of_stream(broker).await?;
        let messages = open(broker, filter, last.onwards()).await?.messages().await?;
        Ok(Self { messages, before: Some(last) })
    }

    /// Waits for the next message. Whoever gives up waiting loses none.
    ///
    /// # Errors
    /// When no more can come.
    pub(crate) async fn next(&mut self) -> anyhow::Result<Message> {
        loop {
            let message = self.messages.next().await.ok_or_else(|| Failure::unreachable("the stream ended"))?;
            let message = message.map_err(|error| broken_off(&error))?;
            if !self.before.is_some_and(|last| last.is_no_older_than(&message)) {
                return Ok(message);
            }
        }
    }
}

/// What the stream held last before somebody began to follow it.
#[derive(Debug, Clone, Copy, Deserialize)]
struct Last {
    #[serde(rename = "last_seq")]
    sequence: u64,
    #[serde(rename = "last_ts")]
    stored_at: Timestamp,
}

impl Last {
    /// As it is now.
    async fn of_stream(broker: &Broker) -> anyhow::Result<Self> {
        let info = info(broker).await?;
        Self::deserialize(&info["state"]).with_context(|| format!("cannot read the stream {STREAM}"))
    }

    /// From this message on, itself included: it is delivered at once where it agrees with the filter, and what has delivered
    /// something goes on behind it.
    fn onwards(self) -> DeliverPolicy {
        DeliverPolicy::ByStartSequence { start_sequence: self.sequence.max(1) }
    }

    /// Whether the message was there already. One in the place of what the stream has lost is younger.
    fn is_no_older_than(self, message: &Message) -> bool {
        message.info().is_ok_and(|info| {
            info.stream_sequence <= self.sequence && Timestamp::from_offset(info.published) <= self.stored_at
        })
    }
}

/// The facts of a flow, copies included.
#[derive(Debug, Clone, PartialEq)]
pub struct Found {
    /// In the order of the stream.
    pub facts: Vec<RecordedEvent>,
    /// What was stored since the flow began, when that was too much to look through for facts about other keys than its own.
    pub unread: Option<u64>,
}

/// The facts of a flow that are stored now, found among `most` at most.
///
/// A flow begins with a fact about its own key, and most others are about that too: they share a bucket, and its id tells when
/// it began. From there on, any fact may be one of it. When nothing is found so, everything is read.
///
/// # Errors
/// When the stream cannot be read.
pub async fn flow(broker: &Broker, flow_id: Uuid, most: u64) -> anyhow::Result<Found> {
    named(broker, &flow_id.into(), most).await
}

/// The same by id or by key. A key that its own bucket does not hold is looked for further only among `most` events.
///
/// # Errors
/// When the stream cannot be read.
pub async fn named(broker: &Broker, name: &FlowName, most: u64) -> anyhow::Result<Found> {
    let flow_id = name.id();
    let mut own = stored(open(broker, &name.subjects(), since(flow_id)).await?, flow_id).await?;
    if name.may_be_derived() && own.iter().all(|fact| ids::flow(&fact.metadata.key) != flow_id) {
        // They are in this bucket by chance, and the flow began in another.
        own.clear();
    }
    let first = own.first().map(|fact| fact.stream_sequence);
    let from = first.map_or(DeliverPolicy::All, |start_sequence| DeliverPolicy::ByStartSequence { start_sequence });
    let everything = open(broker, "evt.>", from).await?;
    let total = everything.cached_info().num_pending;
    if (first.is_some() || name.is_key()) && total > most {
        return Ok(Found { facts: own, unread: Some(total) });
    }
    Ok(Found { facts: stored(everything, flow_id).await?, unread: None })
}

async fn stored(consumer: Ordered, flow_id: Uuid) -> anyhow::Result<Vec<RecordedEvent>> {
    let total = consumer.cached_info().num_pending;
    let mut facts = Vec::new();
    if total == 0 {
        return Ok(facts);
    }
    let mut progress = Progress::new("reading the stream", total);
    let mut messages = consumer.messages().await?;
    loop {
        let message = next(&mut messages).await?;
        let left = message.info().map_err(|error| anyhow::anyhow!("a delivery without its place: {error}"))?.pending;
        // What is no envelope is no fact of this flow.
        facts.extend(RecordedEvent::read(&message).ok().filter(|fact| fact.metadata.correlation_id == flow_id));
        progress.at(total.saturating_sub(left));
        if left == 0 {
            return Ok(facts);
        }
    }
}

pub(crate) async fn next(messages: &mut pull::Ordered) -> anyhow::Result<Message> {
    let silent = || Failure::unreachable("the stream went silent in the middle of being read");
    let message = tokio::time::timeout(NEXT_WITHIN, messages.next()).await.map_err(|_| silent())?;
    message.ok_or_else(silent)?.map_err(|error| broken_off(&error))
}

/// The client gives up when the server is back and does not know the consumer any more, for one.
fn broken_off(error: &pull::OrderedError) -> anyhow::Error {
    Failure::unreachable(format!("the stream cannot be read any more: {error}"))
}

/// A time-ordered id was made when its flow began, and no fact of it is older.
pub(crate) fn since(flow_id: Uuid) -> DeliverPolicy {
    before(flow_id, CLOCK_OFFSET).unwrap_or(DeliverPolicy::All)
}

/// From `margin` before the time in an id, if it has one.
pub(crate) fn before(id: Uuid, margin: Duration) -> Option<DeliverPolicy> {
    let made = OffsetDateTime::from_unix_timestamp_nanos(i128::from(ids::millis(id)) * 1_000_000).ok()?;
    let start_time = Timestamp::from_offset(made - margin).as_offset();
    matches!(id.get_version_num(), 7 | 8).then_some(DeliverPolicy::ByStartTime { start_time })
}
