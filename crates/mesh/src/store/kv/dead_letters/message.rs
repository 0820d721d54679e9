//! Stores the raw message of a dead letter, split into parts if necessary.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use envelope::RawMessage;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Letters;
use crate::delivery::dead_letter::DeadLetter;
use crate::nats::bucket::{KvError, Lifetime, StoredEntry};

/// The longest encoded message that is stored inline. A longer one is split into parts of this size, since a message may be as
/// large as `max_payload`, and a dead letter is larger than its message.
const PART_CHARS: usize = 256 * 1024;

/// Where the bytes of the message are.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(in crate::store::kv) enum Message {
    /// In the dead letter itself.
    Inline(Bytes),
    /// The same JSON, split over this many entries `part.<event id>.<subscriber>.<index>`.
    Parts(usize),
}

/// A message exactly as it was received.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::store::kv) struct Bytes {
    subject: String,
    headers: Vec<(String, String)>,
    /// In base64.
    payload: String,
}

/// The stored message cannot be reassembled.
#[derive(Debug, thiserror::Error)]
pub(in crate::store::kv) enum CorruptMessage {
    #[error("a part of the message is gone")]
    PartGone,
    #[error("the message cannot be put together")]
    NoMessage(#[from] serde_json::Error),
    #[error("the body cannot be put together")]
    NoBody(#[from] base64::DecodeError),
}

impl From<&RawMessage> for Bytes {
    fn from(raw: &RawMessage) -> Self {
        let payload = BASE64_STANDARD.encode(&raw.body);
        Self { subject: raw.subject.clone(), headers: raw.headers.clone(), payload }
    }
}

impl TryFrom<Bytes> for RawMessage {
    type Error = CorruptMessage;

    fn try_from(bytes: Bytes) -> Result<Self, CorruptMessage> {
        let Bytes { subject, headers, payload } = bytes;
        Ok(Self { subject, headers, body: BASE64_STANDARD.decode(payload)? })
    }
}

impl Letters {
    /// Encodes a dead letter's message. Its parts are written before the dead letter that refers to them.
    pub(super) async fn message(&self, letter: &DeadLetter<'_>) -> Result<Message, KvError> {
        let bytes = Bytes::from(letter.raw);
        let text = serde_json::to_string(&bytes).unwrap_or_default();
        if text.len() <= PART_CHARS {
            return Ok(Message::Inline(bytes));
        }
        let parts = parts(&text);
        for (index, part) in parts.iter().enumerate() {
            let key = part_key(letter.event_id, letter.subscriber, index);
            match self.0.create(&key, part, Lifetime::OfBucket).await {
                Ok(_) | Err(KvError::Conflict { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(Message::Parts(parts.len()))
    }

    /// Reads a dead letter's message as it was received.
    ///
    /// # Errors
    /// The outer error is a bucket failure; the inner one means that the stored data is corrupt.
    pub(in crate::store::kv) async fn raw(
        &self,
        event_id: Uuid,
        subscriber: &str,
        message: &Message,
    ) -> Result<Result<RawMessage, CorruptMessage>, KvError> {
        let count = match message {
            Message::Inline(bytes) => return Ok(bytes.clone().try_into()),
            Message::Parts(count) => *count,
        };
        let mut text = String::new();
        for index in 0..count {
            match self.0.read::<String>(&part_key(event_id, subscriber, index)).await? {
                Some(part) => text.push_str(&part.value),
                None => return Ok(Err(CorruptMessage::PartGone)),
            }
        }
        Ok(serde_json::from_str::<Bytes>(&text).map_err(CorruptMessage::from).and_then(RawMessage::try_from))
    }

    /// Removes the message parts of a removed dead letter.
    pub(super) async fn remove_parts(
        &self,
        event_id: Uuid,
        subscriber: &str,
        message: &Message,
    ) -> Result<(), KvError> {
        let Message::Parts(count) = message else { return Ok(()) };
        for index in 0..*count {
            let key = part_key(event_id, subscriber, index);
            if let Some(StoredEntry { revision, .. }) = self.0.read::<String>(&key).await? {
                self.0.remove(&key, revision).await?;
            }
        }
        Ok(())
    }
}

fn part_key(event_id: Uuid, subscriber: &str, index: usize) -> String {
    format!("part.{event_id}.{subscriber}.{index}")
}

/// The text in pieces that end between characters.
fn parts(text: &str) -> Vec<&str> {
    let mut parts = Vec::new();
    let mut rest = text;
    while !rest.is_empty() {
        let (part, left) = rest.split_at(rest.floor_char_boundary(PART_CHARS));
        parts.push(part);
        rest = left;
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_text_is_whole_again_when_its_parts_are_joined() {
        let text = "ü".repeat(PART_CHARS) + "x";
        let parts = parts(&text);
        assert!(parts.len() == 3 && parts.iter().all(|part| part.len() <= PART_CHARS));
        assert_eq!(parts.concat(), text);
    }
}
