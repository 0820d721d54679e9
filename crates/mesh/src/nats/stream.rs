//! Reads the stream as far as a service is permitted to: its state, the service's consumer, and single messages.
//! Requests go to the stream's leader, so that a lagging replica is never mistaken for a loss.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use envelope::{RawMessage, Timestamp};
use protocol::nats::{Config, duration, limit, retention, text};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::serde::rfc3339;
use uuid::Uuid;

use super::replies::{Cluster, ConsumerInfo, MessageReply, StoredMessage};
use super::{Broker, STREAM};

/// JetStream's error codes for a missing consumer and a missing message.
const NOT_FOUND: [u64; 2] = [10_014, 10_037];

#[derive(Debug, thiserror::Error)]
pub(crate) enum StreamError {
    #[error("the stream {STREAM} cannot be read ({0})")]
    Away(String),
    #[error("the service may not read the stream {STREAM} ({0}); give its user what `meshctl nats permissions` lists")]
    Refused(String),
    #[error("JetStream rejected a request about the stream {STREAM} ({0})")]
    Invalid(String),
}

/// The party that pulls from the service's durable consumer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Consumption {
    Nobody,
    Subscribers,
    /// The program beside `meshctl sidecar`, if it consumes at all.
    External,
}

/// A snapshot of the stream and the service's consumer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StreamState {
    /// A recreated stream restarts its sequences.
    pub(crate) created: OffsetDateTime,
    pub(crate) first_sequence: u64,
    /// None for an empty stream.
    pub(crate) first_stored_at: Option<OffsetDateTime>,
    pub(crate) last_sequence: u64,
    pub(crate) last_stored_at: OffsetDateTime,
    /// How long the stream keeps a message; `None` is for ever.
    pub(crate) max_age: Option<Duration>,
    /// The part of `max_age` that is beyond the declared one, while a consumer is far behind.
    pub(crate) extension: Duration,
    /// By the server's clock.
    pub(crate) read_at: OffsetDateTime,
    /// Whether messages are removed only by age, as declared, and not to make room or because they were consumed.
    pub(crate) only_ages: bool,
    pub(crate) consumer: Option<ConsumerPosition>,
}

/// A consumer's position, in stream sequences.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ConsumerPosition {
    pub(crate) created: OffsetDateTime,
    /// Everything up to here is acknowledged, or precedes the consumer's start.
    pub(crate) acknowledged: u64,
    /// False while the server reports no floor. `acknowledged` is then only an upper bound.
    pub(crate) is_floor_known: bool,
    pub(crate) delivered: u64,
    /// The number of unacknowledged messages between `acknowledged` and `delivered`.
    pub(crate) in_flight: u64,
    /// How many messages have not been delivered yet.
    pub(crate) waiting: u64,
}

#[derive(Debug, Clone)]
pub(crate) struct Message {
    pub(crate) raw: RawMessage,
    pub(crate) sequence: u64,
    pub(crate) stored_at: Timestamp,
}

impl From<StoredMessage> for Message {
    fn from(stored: StoredMessage) -> Self {
        Self { sequence: stored.seq, stored_at: Timestamp::from_offset(stored.time), raw: stored.into_raw() }
    }
}

#[derive(Debug)]
pub(crate) struct Stream {
    broker: Arc<Broker>,
    service: &'static str,
    pub(crate) consumption: Consumption,
    /// Set after a refusal, since the server logs each one: the NATS user of a publish-only external program may not look up a
    /// consumer.
    is_consumer_refused: AtomicBool,
}

impl Stream {
    pub(crate) fn new(broker: Arc<Broker>, service: &'static str, consumption: Consumption) -> Self {
        Self { broker, service, consumption, is_consumer_refused: AtomicBool::new(false) }
    }

    pub(crate) fn is_consumed_externally(&self) -> bool {
        self.consumption == Consumption::External
    }

    pub(crate) async fn state(&self) -> Result<StreamState, StreamError> {
        let consumer = self.consumer().await?;
        StreamState::of(&self.info(json!({})).await?, consumer.as_ref())
    }

    /// The subject filters of the consumer; none if it does not exist.
    pub(crate) async fn filters(&self) -> Result<Vec<String>, StreamError> {
        let Some(ConsumerInfo { config, .. }) = self.consumer().await? else { return Ok(Vec::new()) };
        let filters = config["filter_subjects"].as_array().into_iter().flatten().chain([&config["filter_subject"]]);
        let filters: Vec<String> = filters.filter_map(Value::as_str).map(str::to_owned).collect();
        Ok(if filters.is_empty() { vec!["evt.>".to_owned()] } else { filters })
    }

    /// Makes the consumer deliver again from `sequence` on.
    pub(crate) async fn rewind(&self, sequence: u64) -> Result<(), StreamError> {
        let reset = format!("CONSUMER.RESET.{STREAM}.{}", self.service);
        self.ask::<Value>(reset, json!({ "seq": sequence })).await.map(drop)
    }

    /// The first message at or after `from` whose subject matches `filter`.
    ///
    /// JetStream answers "no message found" to any failure to load one, so the end has to be confirmed.
    pub(crate) async fn next(&self, filter: &str, from: u64) -> Result<Option<Message>, StreamError> {
        Ok(self.next_stored(filter, from).await?.map(Message::from))
    }

    /// Like [`Stream::next`], for the sequence and the exact time at which the message was stored.
    pub(crate) async fn next_time(
        &self,
        filter: &str,
        from: u64,
    ) -> Result<Option<(u64, OffsetDateTime)>, StreamError> {
        Ok(self.next_stored(filter, from).await?.map(|message| (message.seq, message.time)))
    }

    async fn next_stored(&self, filter: &str, from: u64) -> Result<Option<StoredMessage>, StreamError> {
        // The second try finds a message that was stored between the two requests.
        for _ in 0..2 {
            let found = self.stored(json!({ "seq": from.max(1), "next_by_subj": filter })).await?;
            if found.is_some() || self.ends_before(filter, from).await? {
                return Ok(found);
            }
        }
        Err(StreamError::Away(format!("it has a message on {filter} from sequence {from} on, and cannot load it")))
    }

    /// Reads at most `most` matching messages from the start of `unread`, and moves that start past them and past the sequences
    /// that are known not to match.
    pub(crate) async fn page(
        &self,
        filter: &str,
        unread: &mut Range<u64>,
        most: usize,
    ) -> Result<Vec<Message>, StreamError> {
        let mut page = Vec::new();
        unread.start = unread.start.max(1);
        // Loading a sequence costs the server less than a search by subject, so search only after the first miss.
        while !unread.is_empty()
            && page.len() < most
            && let Some(message) = self.message(json!({ "seq": unread.start })).await?
            && protocol::nats::covers(filter, &message.raw.subject)
        {
            unread.start = message.sequence + 1;
            page.push(message);
        }
        while !unread.is_empty() && page.len() < most {
            match self.next(filter, unread.start).await? {
                Some(message) if message.sequence < unread.end => {
                    unread.start = message.sequence + 1;
                    page.push(message);
                }
                beyond => unread.start = beyond.map_or(u64::MAX, |message| message.sequence),
            }
        }
        Ok(page)
    }

    /// Whether the stream's state, or its last match, proves that nothing matches `filter` from the sequence `from` on.
    async fn ends_before(&self, filter: &str, from: u64) -> Result<bool, StreamError> {
        let StreamInfo { state, .. } = self.info(json!({ "subjects_filter": filter })).await?;
        if state.last_seq < from || state.subjects.as_object().is_none_or(serde_json::Map::is_empty) {
            return Ok(true);
        }
        Ok(self.message(json!({ "last_by_subj": filter })).await?.is_some_and(|last| last.sequence < from))
    }

    /// The number of messages whose subject matches `filter`.
    pub(crate) async fn count(&self, filter: &str) -> Result<u64, StreamError> {
        Ok(self.subjects(filter).await?.into_values().sum())
    }

    /// The subjects that match `filter` and have messages, each with their number.
    pub(crate) async fn subjects(&self, filter: &str) -> Result<BTreeMap<String, u64>, StreamError> {
        let StreamInfo { state, .. } = self.info(json!({ "subjects_filter": filter })).await?;
        Ok(serde_json::from_value(state.subjects).unwrap_or_default())
    }

    /// The sequences between the stream's first and last whose messages were deleted.
    pub(crate) async fn deleted(&self) -> Result<Vec<u64>, StreamError> {
        let StreamInfo { state, .. } = self.info(json!({ "deleted_details": true })).await?;
        // A stream that never had a message lists the sequence 0.
        Ok(state.deleted.into_iter().filter(|sequence| *sequence > state.first_seq).collect())
    }

    /// Reads a message that is known to have existed a moment ago.
    pub(crate) async fn at(&self, sequence: u64) -> Result<Message, StreamError> {
        let found = self.message(json!({ "seq": sequence })).await?;
        found.ok_or_else(|| StreamError::Away(format!("message {sequence} is gone")))
    }

    /// The id of the message at a sequence. `None` if there is no message, or if it is not an event.
    pub(crate) async fn id_at(&self, sequence: u64) -> Result<Option<Uuid>, StreamError> {
        Ok(self.stored(json!({ "seq": sequence })).await?.and_then(|message| message.event_id()))
    }

    /// The first sequence that was not stored before `time`.
    pub(crate) async fn find(&self, state: &StreamState, time: OffsetDateTime) -> Result<u64, StreamError> {
        let mut low = state.first_sequence;
        let mut high = state.last_sequence + 1;
        let time = Timestamp::from_offset(time);
        while low < high {
            let middle = low.midpoint(high);
            match self.next("evt.>", middle).await? {
                Some(message) if message.stored_at < time => low = message.sequence + 1,
                _ => high = middle,
            }
        }
        Ok(low)
    }

    /// The server's whole reply to `STREAM.INFO`.
    pub(crate) async fn report(&self) -> Result<Value, StreamError> {
        self.info(json!({})).await
    }

    /// The sequence of the message that a request to `STREAM.MSG.GET` finds.
    pub(crate) async fn sequence_of(&self, request: Value) -> Result<Option<u64>, StreamError> {
        Ok(self.stored(request).await?.map(|message| message.seq))
    }

    async fn info<T: DeserializeOwned>(&self, request: Value) -> Result<T, StreamError> {
        let info = self.ask(format!("STREAM.INFO.{STREAM}"), request).await?;
        info.ok_or_else(|| StreamError::Away("it does not exist".to_owned()))
    }

    /// The server's report on the service's consumer; `None` if there is none.
    pub(crate) async fn consumer(&self) -> Result<Option<ConsumerInfo>, StreamError> {
        if self.consumption == Consumption::Nobody || self.is_consumer_refused.load(Ordering::Relaxed) {
            return Ok(None);
        }
        match self.ask(format!("CONSUMER.INFO.{STREAM}.{}", self.service), json!({})).await {
            Err(StreamError::Refused(_)) if self.is_consumed_externally() => {
                tracing::info!("the service may not have a consumer, so recovery compares only what it publishes");
                self.is_consumer_refused.store(true, Ordering::Relaxed);
                Ok(None)
            }
            consumer => consumer,
        }
    }

    async fn message(&self, request: Value) -> Result<Option<Message>, StreamError> {
        Ok(self.stored(request).await?.map(Message::from))
    }

    async fn stored(&self, request: Value) -> Result<Option<StoredMessage>, StreamError> {
        Ok(self.ask::<MessageReply>(format!("STREAM.MSG.GET.{STREAM}"), request).await?.map(|reply| reply.message))
    }

    async fn ask<T: DeserializeOwned>(&self, verb: String, request: Value) -> Result<Option<T>, StreamError> {
        let events = self.broker.events();
        let connection = self.broker.connection();
        if !events.is_connected() {
            return Err(unavailable("not connected"));
        }
        let subject = connection.api.route(format!("$JS.API.{verb}"));
        let refusals = events.refusals();
        let answer = tokio::select! {
            answer = connection.client.request(subject.clone(), request.to_string().into()) => answer,
            refusal = events.refused(refusals, &subject) => return Err(StreamError::Refused(refusal)),
        };
        decode(&answer.map_err(unavailable)?.payload)
    }
}

/// Decodes a reply of JetStream; `None` if the consumer or the message does not exist.
fn decode<T: DeserializeOwned>(reply: &[u8]) -> Result<Option<T>, StreamError> {
    let mut reply: Value = serde_json::from_slice(reply).map_err(unavailable)?;
    match reply.get_mut("error").map(Value::take) {
        None => serde_json::from_value(reply).map(Some).map_err(unavailable),
        Some(error) if error["err_code"].as_u64().is_some_and(|code| NOT_FOUND.contains(&code)) => Ok(None),
        Some(error) if error["code"] == 400 => Err(StreamError::Invalid(error["description"].to_string())),
        Some(error) => Err(unavailable(&error["description"])),
    }
}

fn unavailable(why: impl std::fmt::Display) -> StreamError {
    StreamError::Away(why.to_string())
}

#[derive(Deserialize)]
struct StreamInfo {
    #[serde(with = "rfc3339")]
    created: OffsetDateTime,
    #[serde(default, with = "rfc3339::option")]
    ts: Option<OffsetDateTime>,
    config: Config,
    state: Contents,
    #[serde(default)]
    cluster: Cluster,
}

#[derive(Deserialize)]
struct Contents {
    messages: u64,
    /// Only in the answer to a request with `subjects_filter`.
    #[serde(default)]
    subjects: Value,
    /// Only in the answer to a request with `deleted_details`.
    #[serde(default)]
    deleted: Vec<u64>,
    first_seq: u64,
    #[serde(with = "rfc3339")]
    first_ts: OffsetDateTime,
    last_seq: u64,
    #[serde(with = "rfc3339")]
    last_ts: OffsetDateTime,
}

impl StreamState {
    fn of(stream: &StreamInfo, consumer: Option<&ConsumerInfo>) -> Result<Self, StreamError> {
        let StreamInfo { created, ts, config, state, cluster } = stream;
        // A server of a cluster that has just restarted can answer before the consumer's leader, with a position of zero.
        // Recovery would conclude that nothing was delivered, and so that no delivery was lost.
        if !cluster.replicas.is_empty() && consumer.is_some_and(|consumer| consumer.cluster.leader.is_none()) {
            return Err(StreamError::Away("the consumer's position did not come from its leader".to_owned()));
        }
        Ok(Self {
            created: *created,
            first_sequence: state.first_seq,
            first_stored_at: (state.messages > 0).then_some(state.first_ts),
            last_sequence: state.last_seq,
            last_stored_at: state.last_ts,
            max_age: duration(config, "max_age"),
            extension: retention::extension(config),
            read_at: ts.unwrap_or(state.last_ts),
            only_ages: text(config, "retention") == Some("limits")
                && text(config, "discard") == Some("new")
                && limit(config, "max_msgs_per_subject").is_none(),
            consumer: consumer.map(ConsumerPosition::of),
        })
    }

    /// Truncates the creation time to the precision of a `timestamptz`, which it would otherwise never equal.
    pub(crate) fn in_microseconds(self) -> Self {
        Self { created: self.created.truncate_to_microsecond(), ..self }
    }
}

impl ConsumerPosition {
    /// The server's floor is 0 until the first acknowledgement, also for a consumer that began in the middle of the stream.
    fn of(info: &ConsumerInfo) -> Self {
        let floor = info.ack_floor.stream_seq;
        let delivered = info.delivered.stream_seq;
        let is_floor_known = floor > 0 || info.num_ack_pending == 0 || info.config["deliver_policy"] == "all";
        let acknowledged = if info.num_ack_pending > 0 && is_floor_known { floor } else { delivered };
        Self {
            created: info.created,
            acknowledged,
            is_floor_known,
            delivered,
            in_flight: info.num_ack_pending,
            waiting: info.num_pending,
        }
    }
}

/// A stream that was created at the epoch, and stored message `n` at second `n`.
#[cfg(test)]
pub(crate) fn stream_of(first: u64, last: u64) -> StreamState {
    let at = |second| OffsetDateTime::UNIX_EPOCH + Duration::from_secs(second);
    StreamState {
        created: at(0),
        first_sequence: first,
        first_stored_at: (first <= last).then(|| at(first)),
        last_sequence: last,
        last_stored_at: at(last),
        max_age: None,
        extension: Duration::ZERO,
        read_at: at(last),
        only_ages: true,
        consumer: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIME: &str = "2026-01-01T00:00:00Z";

    fn with_cluster<T: DeserializeOwned>(mut reply: Value, cluster: Option<&Value>) -> T {
        if let Some(cluster) = cluster {
            reply["cluster"] = cluster.clone();
        }
        serde_json::from_value(reply).unwrap()
    }

    #[test]
    fn a_missing_consumer_is_no_error() {
        let reply = br#"{"type":"x","error":{"code":404,"err_code":10014,"description":"consumer not found"}}"#;
        assert!(decode::<ConsumerInfo>(reply).unwrap().is_none());
    }

    #[test]
    fn a_consumer_of_a_replicated_stream_is_believed_only_if_it_names_a_leader() {
        let state = json!({ "messages": 5, "first_seq": 1, "first_ts": TIME, "last_seq": 5, "last_ts": TIME });
        let config = json!({ "retention": "limits", "discard": "new", "max_age": 0, "max_msgs_per_subject": -1 });
        let stream = |cluster| with_cluster(json!({ "created": TIME, "config": config, "state": state }), cluster);
        let empty = json!({
            "created": TIME, "config": {}, "ack_floor": { "stream_seq": 0 }, "delivered": { "stream_seq": 0 },
            "num_ack_pending": 0, "num_pending": 0,
        });
        let alone = json!({ "leader": "a" });
        let leaderless = json!({ "replicas": [{ "name": "b" }] });
        let replicated = json!({ "leader": "a", "replicas": [{ "name": "b" }, { "name": "c" }] });
        for (of_stream, of_consumer, is_believed) in [
            (None, None, true),
            (Some(&alone), None, true),
            (Some(&replicated), Some(&replicated), true),
            (Some(&replicated), Some(&alone), true),
            (Some(&replicated), Some(&leaderless), false),
            (Some(&replicated), None, false),
        ] {
            let read = StreamState::of(&stream(of_stream), Some(&with_cluster(empty.clone(), of_consumer)));
            assert_eq!(read.is_ok(), is_believed, "{of_stream:?}, {of_consumer:?}");
        }
        assert!(StreamState::of(&stream(Some(&replicated)), None).is_ok(), "the service has no consumer");
    }
}
