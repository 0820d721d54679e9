//! Reads the stream as a service may: its state, its own consumer, and one message at a time from the leader.

use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use envelope::{RawMessage, Timestamp};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::serde::rfc3339;

use crate::nats::{Broker, STREAM};

/// JetStream's codes for a consumer and a message that are not there.
const NOT_FOUND: [u64; 2] = [10_014, 10_037];

#[derive(Debug, thiserror::Error)]
pub(super) enum StreamError {
    #[error("the stream {STREAM} cannot be read ({0})")]
    Away(String),
    #[error("the service may not read the stream {STREAM} ({0}); give its user what `meshctl nats permissions` lists")]
    Refused(String),
}

/// The stream and the service's consumer at one moment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Look {
    pub(super) created: OffsetDateTime,
    pub(super) first_sequence: u64,
    pub(super) last_sequence: u64,
    pub(super) last_stored_at: OffsetDateTime,
    pub(super) consumer: Option<Position>,
}

/// Where a consumer stands, in sequences of the stream.
#[derive(Debug, Clone, Copy)]
pub(super) struct Position {
    pub(super) created: OffsetDateTime,
    /// Everything up to here is acknowledged, or was before its start.
    pub(super) acknowledged: u64,
    pub(super) delivered: u64,
    /// How many messages between the two are not acknowledged.
    pub(super) in_flight: u64,
}

#[derive(Debug, Clone)]
pub(super) struct Message {
    pub(super) raw: RawMessage,
    pub(super) sequence: u64,
    pub(super) stored_at: Timestamp,
}

#[derive(Debug)]
pub(super) struct Stream {
    broker: Arc<Broker>,
    consumer: Option<&'static str>,
}

impl Stream {
    pub(super) fn new(broker: Arc<Broker>, consumer: Option<&'static str>) -> Self {
        Self { broker, consumer }
    }

    pub(super) async fn look(&self) -> Result<Look, StreamError> {
        let consumer = match self.consumer {
            Some(name) => self.ask::<ConsumerInfo>(format!("CONSUMER.INFO.{STREAM}.{name}"), json!({})).await?,
            None => None,
        };
        let stream = self.ask::<StreamInfo>(format!("STREAM.INFO.{STREAM}"), json!({})).await?;
        let StreamInfo { created, state } = stream.ok_or_else(|| StreamError::Away("it does not exist".to_owned()))?;
        Ok(Look {
            created,
            first_sequence: state.first_seq,
            last_sequence: state.last_seq,
            last_stored_at: state.last_ts,
            consumer: consumer.map(|consumer| consumer.position()),
        })
    }

    /// The first message at or after `from` whose subject matches `filter`.
    pub(super) async fn next(&self, filter: &str, from: u64) -> Result<Option<Message>, StreamError> {
        self.message(json!({ "seq": from.max(1), "next_by_subj": filter })).await
    }

    /// A message that was seen a moment ago.
    pub(super) async fn at(&self, sequence: u64) -> Result<Message, StreamError> {
        let found = self.message(json!({ "seq": sequence })).await?;
        found.ok_or_else(|| StreamError::Away(format!("message {sequence} is gone")))
    }

    /// The first sequence that was not stored before `time`.
    pub(super) async fn find(&self, look: &Look, time: OffsetDateTime) -> Result<u64, StreamError> {
        let (mut low, mut high, time) = (look.first_sequence, look.last_sequence + 1, Timestamp::from_offset(time));
        while low < high {
            let middle = low.midpoint(high);
            match self.next("evt.>", middle).await? {
                Some(message) if message.stored_at < time => low = message.sequence + 1,
                _ => high = middle,
            }
        }
        Ok(low)
    }

    async fn message(&self, request: Value) -> Result<Option<Message>, StreamError> {
        let answer = self.ask::<MessageAnswer>(format!("STREAM.MSG.GET.{STREAM}"), request).await?;
        Ok(answer.map(|MessageAnswer { message }| Message {
            raw: RawMessage {
                subject: message.subject,
                headers: headers(&BASE64_STANDARD.decode(message.hdrs).unwrap_or_default()),
                body: BASE64_STANDARD.decode(message.data).unwrap_or_default(),
            },
            sequence: message.seq,
            stored_at: Timestamp::from_offset(message.time),
        }))
    }

    async fn ask<T: DeserializeOwned>(&self, verb: String, request: Value) -> Result<Option<T>, StreamError> {
        let away = |why: &dyn std::fmt::Display| StreamError::Away(why.to_string());
        let (events, connection) = (self.broker.events(), self.broker.connection());
        if !events.is_connected() {
            return Err(away(&"not connected"));
        }
        let (subject, refusals) = (connection.api.route(format!("$JS.API.{verb}")), events.refusals());
        let answer = tokio::select! {
            answer = connection.client.request(subject.clone(), request.to_string().into()) => answer,
            words = events.refused(refusals, &subject) => return Err(StreamError::Refused(words)),
        };
        let mut answer: Value =
            serde_json::from_slice(&answer.map_err(|error| away(&error))?.payload).map_err(|error| away(&error))?;
        match answer.get_mut("error").map(Value::take) {
            None => serde_json::from_value(answer).map(Some).map_err(|error| away(&error)),
            Some(error) if error["err_code"].as_u64().is_some_and(|code| NOT_FOUND.contains(&code)) => Ok(None),
            Some(error) => Err(away(&error["description"])),
        }
    }
}

/// Read by hand: the client's parser is made for blocks that its server checked.
fn headers(block: &[u8]) -> Vec<(String, String)> {
    let block = String::from_utf8_lossy(block);
    let pairs = block.lines().skip(1).filter_map(|line| line.split_once(':'));
    pairs.map(|(name, value)| (name.to_owned(), value.trim().to_owned())).collect()
}

#[derive(Deserialize)]
struct StreamInfo {
    #[serde(with = "rfc3339")]
    created: OffsetDateTime,
    state: StreamState,
}

#[derive(Deserialize)]
struct StreamState {
    first_seq: u64,
    last_seq: u64,
    #[serde(with = "rfc3339")]
    last_ts: OffsetDateTime,
}

#[derive(Deserialize)]
struct ConsumerInfo {
    #[serde(with = "rfc3339")]
    created: OffsetDateTime,
    config: Value,
    ack_floor: Sequences,
    delivered: Sequences,
    num_ack_pending: u64,
}

#[derive(Deserialize)]
struct Sequences {
    stream_seq: u64,
}

impl ConsumerInfo {
    /// The server's floor is 0 until the first acknowledgement, also for a consumer that began in the middle of the stream.
    fn position(&self) -> Position {
        let (floor, delivered) = (self.ack_floor.stream_seq, self.delivered.stream_seq);
        let is_floor_unknown = floor == 0 && self.config["deliver_policy"] != "all";
        let acknowledged = if self.num_ack_pending == 0 || is_floor_unknown { delivered } else { floor };
        Position { created: self.created, acknowledged, delivered, in_flight: self.num_ack_pending }
    }
}

#[derive(Deserialize)]
struct MessageAnswer {
    message: StoredMessage,
}

#[derive(Deserialize)]
struct StoredMessage {
    subject: String,
    seq: u64,
    #[serde(default)]
    hdrs: String,
    #[serde(default)]
    data: String,
    #[serde(with = "rfc3339")]
    time: OffsetDateTime,
}
