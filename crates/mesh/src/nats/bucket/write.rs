//! One write of an entry, on its way to the stream of its bucket.

use async_nats::HeaderMap;
use async_nats::jetstream::context::{PublishError, PublishErrorKind};
use async_nats::jetstream::{self, ErrorCode};
use bytes::Bytes;

use crate::nats::{Broker, batch, server_error};

/// An entry, or the mark that it is deleted, that replaces one revision.
#[derive(Debug, Clone)]
pub(super) struct Write {
    subject: String,
    headers: HeaderMap,
    value: Bytes,
}

/// Why a write is not known to be stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum WriteError {
    /// It was not: the entry has another revision.
    Conflict,
    /// Nobody knows.
    Unavailable(String),
}

/// The place of the write in the stream, which is the revision of the entry.
pub(super) type Written = Result<u64, WriteError>;

impl Write {
    pub(super) fn new(subject: String, mut headers: HeaderMap, value: Bytes, revision: u64) -> Self {
        headers.insert("Nats-Expected-Last-Subject-Sequence", revision.to_string());
        Self { subject, headers, value }
    }

    /// Stores it by itself.
    pub(super) async fn store(self, broker: &Broker) -> Written {
        let Self { subject, headers, value } = self;
        let jetstream = broker.connection().jetstream;
        let acknowledged = match jetstream.publish_with_headers(subject, headers, value).await {
            Ok(acknowledgement) => acknowledgement.await,
            Err(error) => Err(error),
        };
        match acknowledged {
            // As everywhere: only a sequence says that it is stored.
            Ok(ack) if ack.sequence > 0 => Ok(ack.sequence),
            Ok(_) => Err(WriteError::Unavailable("an acknowledgement without a sequence".to_owned())),
            Err(error) if met_another(&error) => Err(WriteError::Conflict),
            Err(error) => Err(WriteError::Unavailable(error.to_string())),
        }
    }
}

/// Whether another write was faster. A cluster has words of its own for one that it has taken and not yet stored.
fn met_another(error: &PublishError) -> bool {
    error.kind() == PublishErrorKind::WrongLastSequence || server_error(error).is_some_and(is_on_its_way)
}

fn is_on_its_way(answer: &jetstream::Error) -> bool {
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

    /// As a leader of three nats-servers 2.15.1 answered a write while it was storing another one of the same entry.
    #[test]
    fn a_write_that_meets_one_on_its_way_was_not_stored() {
        let answer = r#"{"code": 400, "err_code": 10164, "description": "wrong last sequence"}"#;
        assert!(is_on_its_way(&serde_json::from_str(answer).unwrap()));
        let answer = r#"{"code": 503, "err_code": 10008, "description": "JetStream system temporarily unavailable"}"#;
        assert!(!is_on_its_way(&serde_json::from_str(answer).unwrap()));
    }
}
