//! The state of a stream or a consumer, as the JetStream API reports it.
//!
//! The NATS client has such types, but its requests do not notice a permission violation, and it drops the configuration
//! fields that it does not know.

use std::collections::BTreeMap;

use envelope::Timestamp;
use nats_rules::DeclaredSubscriber;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::broker::{Broker, RequestError};

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct StreamInfo {
    pub config: Value,
    pub created: Option<Timestamp>,
    pub state: StreamState,
    pub cluster: Cluster,
    /// The server's clock.
    pub ts: Option<Timestamp>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct StreamState {
    pub messages: u64,
    pub bytes: u64,
    pub first_seq: u64,
    pub first_ts: Option<Timestamp>,
    pub last_seq: u64,
    pub(crate) last_ts: Option<Timestamp>,
    /// The number of messages on each subject that the request's `subjects_filter` matches.
    pub(crate) subjects: BTreeMap<String, u64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Cluster {
    /// The replicas other than the leader.
    pub replicas: Vec<Peer>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Peer {
    pub name: String,
    pub current: bool,
    pub offline: bool,
    pub lag: u64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct ConsumerInfo {
    pub name: String,
    pub config: Value,
    pub delivered: Sequences,
    pub ack_floor: Sequences,
    pub num_pending: u64,
    pub num_ack_pending: u64,
    pub num_redelivered: u64,
    /// The number of waiting pull requests; zero means that no client is pulling.
    pub num_waiting: u64,
    pub paused: bool,
    /// In nanoseconds.
    pub pause_remaining: i64,
    /// The server's clock.
    pub ts: Option<Timestamp>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Sequences {
    pub consumer_seq: u64,
    pub stream_seq: u64,
}

impl Broker {
    pub async fn stream_info(&self, stream: &str) -> Result<StreamInfo, RequestError> {
        self.api_as(&format!("STREAM.INFO.{stream}"), &json!({})).await
    }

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
