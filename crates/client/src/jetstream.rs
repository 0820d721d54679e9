//! The state of a stream or a consumer, as the JetStream API reports it.
//!
//! The NATS client has such types, but its requests do not notice a permission violation, and it drops the configuration
//! fields that it does not know.

use std::collections::BTreeMap;

use envelope::Timestamp;
use protocol::nats::DeclaredSubscriber;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::broker::{Broker, RequestError};

/// The server's reply to `STREAM.INFO`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct StreamInfo {
    /// The stream's configuration, as the server has it.
    pub config: Value,
    /// When the stream was created.
    pub created: Option<Timestamp>,
    /// The size of the stream, and the range of its messages.
    pub state: StreamState,
    /// The stream's replicas; none on a single server.
    pub cluster: Cluster,
    /// The server's clock.
    pub ts: Option<Timestamp>,
}

/// The size of a stream, and the range of its messages.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct StreamState {
    /// The number of stored messages.
    pub messages: u64,
    /// The size of all stored messages.
    pub bytes: u64,
    /// The sequence number of the oldest stored message.
    pub first_seq: u64,
    /// When the oldest message was stored.
    pub first_ts: Option<Timestamp>,
    /// The last sequence number that the stream has assigned.
    pub last_seq: u64,
    pub(crate) last_ts: Option<Timestamp>,
    /// The number of messages on each subject that the request's `subjects_filter` matches.
    pub(crate) subjects: BTreeMap<String, u64>,
}

/// The servers that replicate a stream.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Cluster {
    /// The replicas other than the leader.
    pub replicas: Vec<Peer>,
}

/// One replica of a stream, as the leader sees it.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Peer {
    /// The name of its server.
    pub name: String,
    /// Whether it is up to date.
    pub current: bool,
    /// Whether its server is considered offline.
    pub offline: bool,
    /// The number of operations by which it is behind the leader.
    pub lag: u64,
}

/// The server's reply to `CONSUMER.INFO`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct ConsumerInfo {
    /// The consumer's name, whether it is durable or ephemeral.
    pub name: String,
    /// The consumer's configuration, as the server has it.
    pub config: Value,
    /// The position of the latest delivery.
    pub delivered: Sequences,
    /// The position up to which every message is acknowledged.
    pub ack_floor: Sequences,
    /// The number of matching messages that are not delivered yet.
    pub num_pending: u64,
    /// The number of delivered messages that are not acknowledged yet.
    pub num_ack_pending: u64,
    /// The number of unacknowledged messages that were delivered more than once.
    pub num_redelivered: u64,
    /// The number of waiting pull requests; zero means that no client is pulling.
    pub num_waiting: u64,
    /// Whether the server has paused its deliveries.
    pub paused: bool,
    /// In nanoseconds.
    pub pause_remaining: i64,
    /// The server's clock.
    pub ts: Option<Timestamp>,
}

/// A position of a consumer, counted in two ways.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Sequences {
    /// The number of the delivery. Redeliveries count too.
    pub consumer_seq: u64,
    /// The sequence number of the message in the stream.
    pub stream_seq: u64,
}

impl Broker {
    /// Asks the server for the configuration and the state of a stream.
    pub async fn stream_info(&self, stream: &str) -> Result<StreamInfo, RequestError> {
        self.api_as(&format!("STREAM.INFO.{stream}"), &json!({})).await
    }

    /// Asks the server for the configuration and the position of a consumer.
    pub async fn consumer_info(&self, stream: &str, consumer: &str) -> Result<ConsumerInfo, RequestError> {
        self.api_as(&format!("CONSUMER.INFO.{stream}.{consumer}"), &json!({})).await
    }
}

impl ConsumerInfo {
    /// `None` for an ephemeral consumer.
    pub fn durable_name(&self) -> Option<&str> {
        self.config["durable_name"].as_str()
    }

    /// Its subject filters; none if it consumes the whole stream.
    pub fn filters(&self) -> Vec<&str> {
        let several = self.config["filter_subjects"].as_array().into_iter().flatten();
        several.chain([&self.config["filter_subject"]]).filter_map(Value::as_str).collect()
    }

    /// The subscribers that it declares, by name.
    pub fn subscribers(&self) -> BTreeMap<String, DeclaredSubscriber> {
        self.config.as_object().map(DeclaredSubscriber::all).unwrap_or_default()
    }

    /// The number of messages that are undelivered or unacknowledged.
    pub fn backlog(&self) -> u64 {
        self.num_pending + self.num_ack_pending
    }

    /// The stream sequence up to which nothing is left to acknowledge.
    pub fn settled_sequence(&self) -> u64 {
        // With no ack pending, the floor may lag behind sequences that the filter merely skipped, so ignore it.
        if self.num_ack_pending == 0 { self.delivered.stream_seq } else { self.ack_floor.stream_seq }
    }
}
