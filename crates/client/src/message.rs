//! Reads one message of the event stream by its sequence.

use anyhow::Context;
use async_nats::jetstream::stream::RawMessageErrorKind;
use capture::StoredEvent;
use envelope::{RawMessage, Timestamp};

use crate::STREAM;
use crate::broker::Broker;

/// Reads the message at a stream sequence. Returns `None` if there is none, and an inner error if it is not an event.
pub async fn event_at(broker: &Broker, sequence: u64) -> anyhow::Result<Option<anyhow::Result<StoredEvent>>> {
    let message = match broker.jetstream.get_stream_no_info(STREAM).await?.get_raw_message(sequence).await {
        Ok(message) => message,
        Err(error) if error.kind() == RawMessageErrorKind::NoMessageFound => return Ok(None),
        Err(error) => return Err(error).with_context(|| format!("cannot read message {sequence} of the stream")),
    };
    let headers = message.headers.iter();
    let headers = headers.flat_map(|(name, values)| values.iter().map(|value| (name.to_string(), value.to_string())));
    let raw =
        RawMessage { subject: message.subject.to_string(), headers: headers.collect(), body: message.payload.to_vec() };
    Ok(Some(StoredEvent::new(raw, sequence, Timestamp::from_offset(message.time)).map_err(Into::into)))
}
