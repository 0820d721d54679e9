//! Reads the stream as far as a service is permitted to: its state, and single messages by sequence. Requests go to the
//! stream's leader, so that a lagging replica is never mistaken for a loss.

use std::time::Duration;

use async_nats::jetstream::ErrorCode;
use async_nats::jetstream::response::Response;
use async_nats::jetstream::stream::{DiscardPolicy, RetentionPolicy};
use serde_json::json;
use time::OffsetDateTime;
use uuid::Uuid;

use crate::nats::replies::{self, MessageReply};
use crate::nats::{Broker, Connection, STREAM};

/// A snapshot of the stream's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Look {
    /// When the stream was created. A recreated stream restarts its sequences.
    pub(super) created: OffsetDateTime,
    /// The lowest sequence that it holds.
    pub(super) first_sequence: i64,
    /// The highest sequence that it has assigned.
    pub(super) last_sequence: i64,
    /// How long it keeps a message; `None` is for ever.
    pub(super) max_age: Option<Duration>,
    /// Whether messages are removed only by age, as declared, and not to make room or because they were consumed.
    pub(super) only_ages: bool,
}

/// Why the stream cannot be read.
#[derive(Debug, Clone, thiserror::Error)]
pub(super) enum StreamReadError {
    #[error("the state of the stream {STREAM} cannot be read ({0})")]
    Stream(String),
    #[error(
        "message {sequence} of the stream {STREAM} cannot be read ({why}); a missing permission looks like this too"
    )]
    Message { sequence: i64, why: String },
}

/// Reads the stream's state.
pub(super) async fn look(broker: &Broker) -> Result<Look, StreamReadError> {
    let stream = broker.connection().jetstream.get_stream(STREAM).await;
    let stream = stream.map_err(|error| StreamReadError::Stream(error.to_string()))?;
    let info = stream.cached_info();
    let config = &info.config;
    Ok(Look {
        created: in_microseconds(info.created),
        first_sequence: i64::try_from(info.state.first_sequence).unwrap_or(i64::MAX),
        last_sequence: i64::try_from(info.state.last_sequence).unwrap_or(i64::MAX),
        max_age: Some(config.max_age).filter(|age| !age.is_zero()),
        only_ages: config.retention == RetentionPolicy::Limits
            && config.discard == DiscardPolicy::New
            && config.max_messages_per_subject <= 0,
    })
}

/// Truncates to the database's precision; otherwise the creation time would never equal the stored one.
fn in_microseconds(instant: OffsetDateTime) -> OffsetDateTime {
    instant.truncate_to_microsecond()
}

/// The id of the message at a sequence. `None` if there is no message, or if it is not an event.
pub(super) async fn id_at(connection: &Connection, sequence: i64) -> Result<Option<Uuid>, StreamReadError> {
    let failed = |why: String| StreamReadError::Message { sequence, why };
    let request = json!({ "seq": sequence }).to_string();
    let subject = connection.api.route(format!("$JS.API.STREAM.MSG.GET.{STREAM}"));
    let answer = connection.client.request(subject, request.into()).await;
    let answer = answer.map_err(|error| failed(error.to_string()))?;
    match serde_json::from_slice(&answer.payload).map_err(|error| failed(error.to_string()))? {
        Response::Ok(MessageReply { message }) => Ok(id_in(&message.hdrs)),
        Response::Err { error } if error.error_code() == ErrorCode::NO_MESSAGE_FOUND => Ok(None),
        Response::Err { error } => Err(failed(error.to_string())),
    }
}

/// Extracts the id from a header block in base64.
fn id_in(headers: &str) -> Option<Uuid> {
    let is_id = |name: &str| name.trim().eq_ignore_ascii_case(envelope::headers::NATS_MSG_ID);
    replies::headers(headers).iter().filter(|(name, _)| is_id(name)).find_map(|(_, value)| value.parse().ok())
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::prelude::BASE64_STANDARD;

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
