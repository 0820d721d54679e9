//! Classifies the broker's reply to a publish. Every reply is interpreted here and nowhere else. No I/O.

use async_nats::client::{PublishError, PublishErrorKind};
use async_nats::jetstream;
use async_nats::jetstream::publish::PublishAck;
use async_nats::jetstream::response::Response;

use crate::nats::passes;

/// The outcome of publishing a row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Publication {
    /// Stored, at this sequence. The only outcome that lets the row leave the outbox.
    Stored(i64),
    /// The row may or may not be stored, and is resent under the same id. This does not count as an attempt.
    Unknown(String),
    /// The broker refused this row.
    Refused(String),
    /// Not stored: the server deduplicated against a message that it no longer holds, and replied with that message's sequence.
    /// It accepts the event after its duplicate window.
    Remembered,
    /// Not sent, because an earlier row of its key was not stored.
    HeldBack,
}

/// The outcome for a stream sequence that the server assigned.
pub(super) fn at(sequence: u64) -> Publication {
    match i64::try_from(sequence) {
        Ok(sequence) if sequence > 0 => Publication::Stored(sequence),
        _ => Publication::Unknown(format!("stored at {sequence}, which is not a valid stream sequence")),
    }
}

/// Classifies an acknowledgement. A duplicate is a success with the first copy's sequence, unless that sequence is `lost`,
/// where the stream is known to no longer hold the event.
fn from_ack(ack: &PublishAck, lost: Option<i64>) -> Publication {
    match i64::try_from(ack.sequence) {
        Ok(sequence) if ack.duplicate && lost == Some(sequence) => Publication::Remembered,
        Ok(sequence) if sequence > 0 => Publication::Stored(sequence),
        _ => Publication::Unknown(format!("acknowledged by `{}` without a sequence", ack.stream)),
    }
}

/// Classifies the reply to a single publish. A missing permission gets none; only the client's events reveal it.
pub(super) fn from_reply(reply: &[u8], lost: Option<i64>) -> Publication {
    match serde_json::from_slice(reply) {
        Ok(Response::Ok(ack)) => from_ack(&ack, lost),
        Ok(Response::Err { error }) => from_server_error(&error),
        // "No responders", as while the stream has no leader.
        Err(_) if reply.is_empty() => Publication::Unknown("no stream found for the subject".to_owned()),
        Err(error) => Publication::Unknown(format!("the reply is not an acknowledgement: {error}")),
    }
}

/// Classifies the client's refusal to send a message.
pub(super) fn from_unsent(error: &PublishError) -> Publication {
    match error.kind() {
        PublishErrorKind::MaxPayloadExceeded => Publication::Refused(error.to_string()),
        PublishErrorKind::InvalidSubject | PublishErrorKind::Send => Publication::Unknown(error.to_string()),
    }
}

/// Classifies an error that the stream returned.
fn from_server_error(error: &jetstream::Error) -> Publication {
    let text = error.to_string();
    if passes(error) { Publication::Unknown(text) } else { Publication::Refused(text) }
}

#[cfg(test)]
mod tests {
    use async_nats::jetstream::ErrorCode;

    use super::*;

    fn answered(code: usize, err_code: u64) -> jetstream::Error {
        let json = serde_json::json!({ "code": code, "err_code": err_code, "description": "said the server" });
        serde_json::from_value(json).expect("an error as the server writes it")
    }

    #[test]
    fn only_a_sequence_above_zero_is_success() {
        let ack = |sequence, duplicate| {
            let json = serde_json::json!({ "stream": "EVT", "seq": sequence, "duplicate": duplicate });
            from_ack(&serde_json::from_value(json).expect("an ack as the server writes it"), Some(9))
        };
        assert_eq!(ack(7, false), Publication::Stored(7));
        assert_eq!(ack(7, true), Publication::Stored(7));
        assert!(matches!(ack(0, true), Publication::Unknown(_)));
        assert_eq!(ack(9, true), Publication::Remembered, "a duplicate of a lost message is not stored");
        assert_eq!(ack(9, false), Publication::Stored(9), "stored again, by chance at the same sequence");
    }

    #[test]
    fn transient_errors_do_not_count_against_the_row() {
        assert!(matches!(from_reply(b"", None), Publication::Unknown(_)), "no responders");
        assert!(matches!(from_unsent(&PublishError::new(PublishErrorKind::Send)), Publication::Unknown(_)));
        let full = answered(503, 10077);
        assert_eq!(full.error_code(), ErrorCode(10077));
        assert!(matches!(from_server_error(&full), Publication::Unknown(_)), "a full stream is backpressure");
        for code in [10002, 10059, 10060, 10109, 10158] {
            assert!(matches!(from_server_error(&answered(400, code)), Publication::Unknown(_)), "{code}");
        }
    }

    #[test]
    fn a_refusal_of_this_message_counts_against_the_row() {
        let too_large = br#"{"error":{"code":400,"err_code":10054,"description":"too large"},"stream":"EVT","seq":0}"#;
        assert!(matches!(from_reply(too_large, None), Publication::Refused(_)));
    }
}
