//! The replies of the JetStream API that recovery, reconcile and heartbeats read. No I/O.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use envelope::RawMessage;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;
use time::OffsetDateTime;
use time::serde::rfc3339;

/// The state of a consumer. Unlike the client's type, it has the server's time.
#[derive(Deserialize)]
pub(crate) struct ConsumerInfo {
    #[serde(with = "rfc3339")]
    pub(crate) created: OffsetDateTime,
    pub(crate) config: Value,
    pub(crate) ack_floor: Sequences,
    pub(crate) delivered: Sequences,
    pub(crate) num_ack_pending: u64,
    pub(crate) num_pending: u64,
    #[serde(default, with = "rfc3339::option")]
    pub(crate) ts: Option<OffsetDateTime>,
    #[serde(default)]
    pub(crate) cluster: Cluster,
}

/// The servers that hold a stream or a consumer.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Cluster {
    pub(crate) leader: Option<String>,
    /// The servers other than the one that replied.
    pub(crate) replicas: Vec<IgnoredAny>,
}

#[derive(Deserialize)]
pub(crate) struct Sequences {
    pub(crate) stream_seq: u64,
}

/// The reply to a request for one message.
#[derive(Deserialize)]
pub(crate) struct MessageReply {
    pub(crate) message: StoredMessage,
}

/// A message of the stream, with its headers and body in base64.
#[derive(Deserialize)]
pub(crate) struct StoredMessage {
    subject: String,
    pub(crate) seq: u64,
    #[serde(default)]
    pub(crate) hdrs: String,
    #[serde(default)]
    data: String,
    #[serde(with = "rfc3339")]
    pub(crate) time: OffsetDateTime,
}

impl StoredMessage {
    pub(crate) fn into_raw(self) -> RawMessage {
        let body = BASE64_STANDARD.decode(self.data).unwrap_or_default();
        RawMessage { subject: self.subject, headers: headers(&self.hdrs), body }
    }
}

/// Parses a header block in base64. The client's parser expects blocks that the server has validated, and this message may have
/// been stored another way.
pub(crate) fn headers(encoded: &str) -> Vec<(String, String)> {
    let block = BASE64_STANDARD.decode(encoded).unwrap_or_default();
    let block = String::from_utf8_lossy(&block);
    let pairs = block.lines().skip(1).filter_map(|line| line.split_once(':'));
    pairs.map(|(name, value)| (name.to_owned(), value.trim().to_owned())).collect()
}
