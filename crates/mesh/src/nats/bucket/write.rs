//! One compare-and-set write to a bucket's stream.

use async_nats::HeaderMap;
use async_nats::jetstream::context::{PublishError, PublishErrorKind};
use async_nats::jetstream::{self, ErrorCode};
use bytes::Bytes;

use crate::nats::{Broker, batch, server_error};

/// An entry or a delete marker that replaces one revision.
#[derive(Debug, Clone)]
pub(super) struct Write {
    subject: String,
    headers: HeaderMap,
    value: Bytes,
}

/// Why a write is not known to be stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum WriteError {
    /// The write was rejected: the entry has another revision.
    Conflict,
    /// The write may or may not have been stored.
    Unavailable(String),
}

/// The write's stream sequence, which is the entry's new revision.
pub(super) type Written = Result<u64, WriteError>;

impl Write {
    pub(super) fn new(subject: String, mut headers: HeaderMap, value: Bytes, revision: u64) -> Self {
        headers.insert("Nats-Expected-Last-Subject-Sequence", revision.to_string());
        Self { subject, headers, value }
    }

    /// Stores the write as a single message.
    pub(super) async fn store(self, broker: &Broker) -> Written {
        let Self { subject, headers, value } = self;
        let jetstream = broker.connection().jetstream;
        let acknowledged = match jetstream.publish_with_headers(subject, headers, value).await {
            Ok(acknowledgement) => acknowledgement.await,
            Err(error) => Err(error),
        };
        match acknowledged {
            // Only a sequence above 0 proves that the write is stored.
            Ok(ack) if ack.sequence > 0 => Ok(ack.sequence),
            Ok(_) => Err(WriteError::Unavailable("an acknowledgement without a sequence".to_owned())),
            Err(error) if is_conflict(&error) => Err(WriteError::Conflict),
            Err(error) => Err(WriteError::Unavailable(error.to_string())),
        }
    }
}

/// Whether a concurrent write won. A cluster has a separate error code for one that is accepted but not yet stored.
fn is_conflict(error: &PublishError) -> bool {
    error.kind() == PublishErrorKind::WrongLastSequence || server_error(error).is_some_and(is_in_flight_conflict)
}

fn is_in_flight_conflict(answer: &jetstream::Error) -> bool {
    answer.error_code() == ErrorCode::STREAM_WRONG_LAST_SEQUENCE_CONSTANT
}

impl batch::Message for Write {
    fn subject(&self) -> &str {
        &self.subject
    }

    fn headers(&self) -> Result<HeaderMap, String> {
        Ok(self.headers.clone())
    }

    fn payload(&self) -> Bytes {
        self.value.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first error is how the leader of a three-node nats-server 2.15.1 cluster rejected a concurrent write to one entry.
    #[test]
    fn a_conflict_with_an_in_flight_write_is_recognized() {
        let answer = r#"{"code": 400, "err_code": 10164, "description": "wrong last sequence"}"#;
        assert!(is_in_flight_conflict(&serde_json::from_str(answer).unwrap()));
        let answer = r#"{"code": 503, "err_code": 10008, "description": "JetStream system temporarily unavailable"}"#;
        assert!(!is_in_flight_conflict(&serde_json::from_str(answer).unwrap()));
    }
}
