//! The replies of the JetStream API that recovery, reconcile and heartbeats read. No I/O.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use envelope::RawMessage;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;
use time::OffsetDateTime;
use time::serde::rfc3339;
use uuid::Uuid;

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
    #[serde(default)]
    pub(crate) consumer_seq: u64,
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
    hdrs: String,
    #[serde(default)]
    data: String,
    #[serde(with = "rfc3339")]
    pub(crate) time: OffsetDateTime,
}

impl StoredMessage {
    /// `None` if the message is not an event.
    pub(crate) fn event_id(&self) -> Option<Uuid> {
        id_in(&self.hdrs)
    }

    pub(crate) fn into_raw(self) -> RawMessage {
        let body = BASE64_STANDARD.decode(self.data).unwrap_or_default();
        RawMessage { subject: self.subject, headers: headers(&self.hdrs), body }
    }
}

/// Extracts the id from a header block in base64.
fn id_in(encoded: &str) -> Option<Uuid> {
    let is_id = |name: &str| name.trim().eq_ignore_ascii_case(envelope::headers::NATS_MSG_ID);
    headers(encoded).iter().filter(|(name, _)| is_id(name)).find_map(|(_, value)| value.parse().ok())
}

/// Parses a header block in base64. The client's parser expects blocks that the server has validated, and this message may have
/// been stored another way.
fn headers(encoded: &str) -> Vec<(String, String)> {
    let block = BASE64_STANDARD.decode(encoded).unwrap_or_default();
    let block = String::from_utf8_lossy(&block);
    let pairs = block.lines().skip(1).filter_map(|line| line.split_once(':'));
    pairs.map(|(name, value)| (name.to_owned(), value.trim().to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_is_found_in_a_header_block_whatever_else_is_in_it() {
        let id = Uuid::from_u128(7);
        let encoded = |block: &str| BASE64_STANDARD.encode(block);
        let block = format!("NATS/1.0\r\nce-type: a:b\r\nNats-Msg-Id: {id}\r\nx: \u{1}\r\n\r\n");
        assert_eq!(id_in(&encoded(&block)), Some(id));
        assert_eq!(id_in(&encoded(&block.to_lowercase())), Some(id), "names are case-insensitive");
        assert_eq!(id_in(&encoded("NATS/1.0\r\nNats-Msg-Id: order-7\r\n\r\n")), None, "not an event id");
        assert_eq!(id_in(&encoded("NATS/1.0\r\n\r\n")), None);
        assert_eq!(id_in(""), None, "a message without headers");
        assert_eq!(id_in("?"), None);
    }
}
