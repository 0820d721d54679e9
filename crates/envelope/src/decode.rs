//! Decodes a received message into a typed event.

use std::borrow::Cow;

use serde_json::Value;
use time::OffsetDateTime;

use crate::{
    Event, EventType, HeaderError, Metadata, Subject, Timestamp, bucket,
    fingerprint::drop_null_fields,
    foreign::{self, Unreadable},
    number,
    profile::{self, ProfileError},
};

/// A message as it was received. These bytes are what is dead-lettered, replayed and compared.
///
/// [`Metadata`] has an example.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RawMessage {
    /// The NATS subject.
    pub subject: String,
    /// All headers, in order, with their names as received.
    pub headers: Vec<(String, String)>,
    /// The payload.
    pub body: Vec<u8>,
}

impl RawMessage {
    /// The event's data: the body, or in CloudEvents structured mode what the body wraps.
    pub fn data(&self) -> Cow<'_, [u8]> {
        match foreign::to_binary(&self.headers, &self.body) {
            Ok(Some((_, data))) => data.into(),
            Ok(None) | Err(_) => self.body.as_slice().into(),
        }
    }

    /// The same event as the mesh would have written it: in binary mode, with UUIDs, one key, a flow, and `stored_at` as its time
    /// if it has none. A message that needs no change, or cannot be read, stays as it is.
    #[must_use]
    pub fn normalized(mut self, stored_at: Timestamp) -> Self {
        // The error is ignored here, because `peek` reports it.
        let _ = self.normalize(stored_at);
        self
    }

    /// The same event in binary mode, marked so that readers do not [scope its occurrence id](crate::ids::of_source). Earlier
    /// releases did not, and the inbox rows, dead letters and captures that they wrote name the event by the unscoped id.
    #[must_use]
    pub fn unscoped(mut self) -> Self {
        if self.unwrap_structured().is_ok() {
            foreign::finalize_id(&mut self.headers);
        }
        self
    }

    fn normalize(&mut self, stored_at: Timestamp) -> Result<(), DecodeError> {
        self.unwrap_structured()?;
        foreign::complete(&mut self.headers, &self.subject, stored_at);
        Ok(())
    }

    fn unwrap_structured(&mut self) -> Result<(), DecodeError> {
        match foreign::to_binary(&self.headers, &self.body) {
            Ok(Some(binary)) => (self.headers, self.body) = binary,
            Ok(None) => {}
            Err(Unreadable::Headers(error)) => return Err(error.into()),
            Err(Unreadable::Profile(error)) => return Err(error.into()),
        }
        Ok(())
    }
}

/// Why a message cannot be decoded. The runtime parks such a message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The headers are not an envelope.
    #[error("malformed headers")]
    Headers(#[from] HeaderError),
    /// The body is outside the JSON profile.
    #[error(transparent)]
    Profile(#[from] ProfileError),
    /// The subject contradicts the headers.
    #[error("subject {subject:?} does not agree with {expected}")]
    SubjectMismatch {
        /// The subject of the message.
        subject: String,
        /// The subject that the headers imply.
        expected: String,
    },
    /// The message has another event type than the one requested.
    #[error("expected {expected}, got {got}")]
    UnexpectedType {
        /// The type of the message.
        got: EventType,
        /// The requested type.
        expected: EventType,
    },
    /// The major version is newer than this build knows.
    #[error("major version {got} is newer than {known}, the newest that this build reads")]
    NewerMajor {
        /// The message's major version.
        got: u16,
        /// The newest that can be read.
        known: u16,
    },
    /// There is no upcast from this major version.
    #[error("no upcast from major version {from}")]
    NoLift {
        /// The older major version.
        from: u16,
    },
    /// An upcast rejected the body.
    #[error("the upcast from major version {from} failed: {why}")]
    LiftFailed {
        /// The older major version.
        from: u16,
        /// The upcast's error.
        why: String,
    },
    /// The JSON does not deserialise into this event.
    #[error("bad body: {0}")]
    BadBody(String),
}

impl DecodeError {
    /// A stable code for tables, metrics and logs.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Headers(_) => "malformed_headers",
            Self::Profile(error) => error.reason(),
            Self::SubjectMismatch { .. } => "subject_mismatch",
            Self::UnexpectedType { .. } => "unexpected_type",
            Self::NewerMajor { .. } => "newer_major",
            Self::NoLift { .. } => "no_upcast",
            Self::LiftFailed { .. } => "lift_failed",
            Self::BadBody(_) => "bad_body",
        }
    }

    /// Whether a newer build may be able to read the message. The runtime then delays it before parking it.
    pub fn is_newer(&self) -> bool {
        matches!(self, Self::NewerMajor { .. })
    }
}

/// Reads the envelope and checks that the subject agrees with it, without looking at the data. An event of another producer
/// is read as if it were [normalized](RawMessage::normalized); one without a time gets the start of 1970.
///
/// # Errors
/// [`DecodeError::Headers`] or [`DecodeError::SubjectMismatch`], and in structured mode [`DecodeError::Profile`].
pub fn peek(raw: &RawMessage) -> Result<Metadata, DecodeError> {
    peek_stored(raw, Timestamp::from_offset(OffsetDateTime::UNIX_EPOCH))
}

/// Like [`peek`], and an event without a time gets `stored_at`.
///
/// # Errors
/// As [`peek`].
pub fn peek_stored(raw: &RawMessage, stored_at: Timestamp) -> Result<Metadata, DecodeError> {
    let read = |lines: &[(String, String)]| {
        Metadata::from_headers(lines.iter().map(|(name, value)| (name.as_str(), value.as_str())))
    };
    // Fast path: the mesh's own events need no normalization.
    let metadata = match read(&raw.headers) {
        Ok(metadata) if !metadata.is_external() => metadata,
        _ => {
            let mut normal = raw.clone();
            normal.normalize(stored_at)?;
            read(&normal.headers)?
        }
    };
    let bucket = bucket(&metadata.key);
    let agrees = Subject::parse(&raw.subject)
        .is_ok_and(|subject| *subject.event_type() == metadata.event_type && subject.bucket() == bucket);
    if agrees {
        Ok(metadata)
    } else {
        let expected = format!("{} in bucket {bucket}", metadata.event_type);
        Err(DecodeError::SubjectMismatch { subject: raw.subject.clone(), expected })
    }
}

/// Decodes a message as the event `E`: checks the headers and the JSON profile, upcasts an older major version, and
/// deserialises the body.
///
/// Unknown fields are ignored, a null field counts as absent, and an integer may be written `1.0` or `1e3`.
///
/// # Errors
/// See [`DecodeError`].
pub fn decode<E: Event>(raw: &RawMessage) -> Result<(Metadata, E), DecodeError> {
    let metadata = peek(raw)?;
    let event = decode_peeked(&metadata, raw)?;
    Ok((metadata, event))
}

/// Like [`decode`], with the `metadata` that [`peek`] returned for this message.
///
/// # Errors
/// As [`decode`].
pub fn decode_peeked<E: Event>(metadata: &Metadata, raw: &RawMessage) -> Result<E, DecodeError> {
    let expected = EventType::of::<E>();
    if !metadata.event_type.same_event(&expected) {
        return Err(DecodeError::UnexpectedType { got: metadata.event_type.clone(), expected });
    }
    let major = metadata.event_type.major;
    if major > E::MAJOR {
        return Err(DecodeError::NewerMajor { got: major, known: E::MAJOR });
    }
    let data = raw.data();
    profile::check(&data)?;
    decode_body::<E>(&data, major)
}

fn decode_body<E: Event>(body: &[u8], major: u16) -> Result<E, DecodeError> {
    // Fast path: nearly every message has the current major version and deserialises directly, without a `Value` tree.
    if major == E::MAJOR
        && let Ok(event) = serde_json::from_slice(body)
    {
        return Ok(event);
    }
    let text = std::str::from_utf8(body).map_err(bad_body)?;
    let mut value: Value = serde_json::from_str(&number::plain_integers(text)).map_err(bad_body)?;
    drop_null_fields(&mut value);
    for from in major..E::MAJOR {
        let (_, upcast) = E::LIFTS.iter().find(|(step, _)| *step == from).ok_or(DecodeError::NoLift { from })?;
        value = upcast(value).map_err(|why| DecodeError::LiftFailed { from, why })?;
    }
    serde_json::from_value(value).map_err(bad_body)
}

fn bad_body(error: impl std::fmt::Display) -> DecodeError {
    DecodeError::BadBody(error.to_string())
}

#[cfg(test)]
mod tests;
