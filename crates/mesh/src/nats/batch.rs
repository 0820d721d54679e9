//! Publishes atomic batches: all messages are stored, with one fsync, or none is. The client library has no API for this.

use async_nats::header::{HeaderMap, NATS_BATCH_COMMIT, NATS_BATCH_COMMIT_FINAL, NATS_BATCH_ID, NATS_BATCH_SEQUENCE};
use async_nats::jetstream::ErrorCode;
use async_nats::jetstream::publish::PublishAck;
use async_nats::jetstream::response::Response;
use async_nats::{Client, Request, client::RequestErrorKind};
use bytes::Bytes;

use super::{ACK_TIMEOUT, Broker, Connection, Since, passes};
use crate::base::patience;

/// A message that can be stored together with others.
pub(crate) trait Message {
    fn subject(&self) -> &str;

    /// The headers, without the batch headers. An error says why the message is invalid.
    fn headers(&self) -> Result<HeaderMap, String>;

    fn payload(&self) -> Bytes;

    /// The fail-point between two messages.
    fn hit_between() {}

    /// The fail-point before the acknowledgement.
    fn hit_before_ack() {}
}

/// How a batch ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum BatchEnd {
    /// Stored, at consecutive sequences from this one.
    Stored(u64),
    /// The batch may or may not have been stored.
    Unknown(String),
    /// Nothing was stored. Publishing the messages singly shows which one is at fault.
    Refused(String),
}

/// A batch that was sent except for its last message. The server stores nothing until that message arrives, and discards the
/// batch if it never does.
#[derive(Debug)]
pub(crate) struct Staged {
    id: String,
    client: Client,
    generation: u64,
    since: Since,
}

impl Staged {
    /// Whether the connection over which it was sent is still the one in use.
    pub(crate) fn is_whole(&self, broker: &Broker) -> bool {
        self.since.disconnects == broker.events().disconnects() && self.generation == broker.connection().generation
    }
}

/// Publishes the messages as one batch.
pub(crate) async fn publish<M: Message>(broker: &Broker, id: String, messages: &[M]) -> BatchEnd {
    match stage(broker, id, messages).await {
        Ok(staged) => complete(broker, staged, messages).await,
        Err(end) => end,
    }
}

/// Sends everything but the last message.
pub(crate) async fn stage<M: Message>(broker: &Broker, id: String, messages: &[M]) -> Result<Staged, BatchEnd> {
    let Connection { client, generation, .. } = broker.connection();
    let since = Since::now(broker.events());
    let Some((_, but_the_last)) = messages.split_last() else {
        return Err(BatchEnd::Refused("an empty batch".to_owned()));
    };
    for (index, message) in but_the_last.iter().enumerate() {
        let headers = batch_headers(message, &id, index, false).map_err(BatchEnd::Refused)?;
        let sent = client.publish_with_headers(message.subject().to_owned(), headers, message.payload()).await;
        sent.map_err(|error| BatchEnd::Unknown(error.to_string()))?;
        M::hit_between();
    }
    Ok(Staged { id, client, generation, since })
}

/// Sends the last message, which commits the batch.
pub(crate) async fn complete<M: Message>(broker: &Broker, staged: Staged, messages: &[M]) -> BatchEnd {
    let Staged { id, client, since, .. } = staged;
    let Some((last, before)) = messages.split_last() else { return BatchEnd::Refused("an empty batch".to_owned()) };
    let headers = match batch_headers(last, &id, before.len(), true) {
        Ok(headers) => headers,
        Err(error) => return BatchEnd::Refused(error),
    };
    let request = Request::new().headers(headers).payload(last.payload()).timeout(Some(patience::limit(ACK_TIMEOUT)));
    let answer = client.send_request(last.subject().to_owned(), request);
    M::hit_before_ack();
    let events = broker.events();
    tokio::select! {
        answer = answer => match answer {
            Ok(message) => parse_ack(&message.payload, messages.len()),
            Err(error) if error.kind() == RequestErrorKind::MaxPayloadExceeded => BatchEnd::Refused(error.to_string()),
            Err(error) => BatchEnd::Unknown(error.to_string()),
        },
        // A refused commit is never answered; a refused message before it is missing when the commit arrives.
        reason = events.refused(since.refusals, last.subject()) => BatchEnd::Refused(reason),
        () = events.disconnected_since(since.disconnects) => {
            BatchEnd::Unknown("the connection was lost before the acknowledgement".to_owned())
        }
    }
}

/// Returns a message's headers, with the batch id and its position in the batch.
fn batch_headers(message: &impl Message, id: &str, index: usize, is_last: bool) -> Result<HeaderMap, String> {
    let mut headers = message.headers()?;
    let mut mark = |name: async_nats::HeaderName, value: &str| {
        let value: async_nats::HeaderValue = value.parse().map_err(|_| format!("batch mark {value:?}"))?;
        headers.insert(name, value);
        Ok::<(), String>(())
    };
    mark(NATS_BATCH_ID, id)?;
    mark(NATS_BATCH_SEQUENCE, &(index + 1).to_string())?;
    if is_last {
        mark(NATS_BATCH_COMMIT, NATS_BATCH_COMMIT_FINAL)?;
    }
    Ok(headers)
}

/// Reads the answer to the commit: the acknowledgement carries the sequence of the last message.
fn parse_ack(answer: &[u8], messages: usize) -> BatchEnd {
    let count = messages as u64;
    match serde_json::from_slice::<Response<PublishAck>>(answer) {
        // Without the batch's own count the message was taken as a single one.
        Ok(Response::Ok(ack)) if ack.batch_size == Some(count) && ack.sequence >= count => {
            BatchEnd::Stored(ack.sequence - count + 1)
        }
        Ok(Response::Ok(ack)) => {
            BatchEnd::Unknown(format!("an acknowledgement of {:?} of {messages} messages", ack.batch_size))
        }
        Ok(Response::Err { error }) if is_about_the_batch(error.error_code()) || !passes(&error) => {
            BatchEnd::Refused(error.to_string())
        }
        Ok(Response::Err { error }) => BatchEnd::Unknown(error.to_string()),
        Err(error) => BatchEnd::Unknown(format!("the reply is not an acknowledgement: {error}")),
    }
}

/// Errors of the batch protocol. Whatever their status, they mean that nothing was stored.
fn is_about_the_batch(code: ErrorCode) -> bool {
    [
        ErrorCode::ATOMIC_PUBLISH_DISABLED,
        ErrorCode::ATOMIC_PUBLISH_INCOMPLETE_BATCH,
        ErrorCode::ATOMIC_PUBLISH_TOO_LARGE_BATCH,
        ErrorCode::ATOMIC_PUBLISH_CONTAINS_DUPLICATE_MESSAGE,
    ]
    .contains(&code)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_committed_batch_gives_every_message_its_sequence() {
        let answer = br#"{"stream":"EVT","seq":1207,"batch":"b1","count":200}"#;
        assert_eq!(parse_ack(answer, 200), BatchEnd::Stored(1008));
    }

    #[test]
    fn an_acknowledgement_of_fewer_messages_proves_nothing() {
        let answer = br#"{"stream":"EVT","seq":1207,"batch":"b1","count":199}"#;
        assert!(matches!(parse_ack(answer, 200), BatchEnd::Unknown(_)));
        assert!(
            matches!(parse_ack(br#"{"stream":"EVT","seq":5}"#, 2), BatchEnd::Unknown(_)),
            "taken as a single message"
        );
    }

    #[test]
    fn a_known_id_refuses_the_batch_and_a_full_stream_does_not() {
        let known =
            br#"{"error":{"code":400,"err_code":10201,"description":"batch publish contains duplicate message id"}}"#;
        assert!(matches!(parse_ack(known, 2), BatchEnd::Refused(_)));
        let full = br#"{"error":{"code":503,"err_code":10077,"description":"maximum messages exceeded"}}"#;
        assert!(matches!(parse_ack(full, 2), BatchEnd::Unknown(_)));
        assert!(matches!(parse_ack(b"+OK", 2), BatchEnd::Unknown(_)));
    }
}
