//! A validated event that waits in memory for its transaction's commit.

use envelope::{
    BODY_BYTES_MAX, ContextError, EncodeError, HEADERS_BYTES_MAX, HeaderError, MESSAGE_BYTES_MAX, Metadata, Subject,
    SubjectError, headers,
};
use uuid::Uuid;

use super::joining::Joining;

/// Why an event was refused before it reached the database. A retry gives the same error.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PublishError {
    /// A service may publish only events of its own domain.
    #[error("the service `{service}` cannot publish an event of the domain `{domain}`")]
    ForeignEvent {
        /// The event's domain.
        domain: &'static str,
        /// The service that tried.
        service: &'static str,
    },
    /// A handler may publish only what it declares, because the catalogue and the list of personal fields are made from that.
    #[error("`{emitter}` does not declare the event {event}: add it to its `publishes![]`, and run `meshctl sync`")]
    Undeclared {
        /// The subscriber, operation, timer or publisher.
        emitter: String,
        /// The event, as `<domain>.<event>`.
        event: String,
    },
    /// The body breaks the event's schema.
    #[error("{0}")]
    Invalid(String),
    /// The key of a flow's first event determines the correlation id, and must not be the nil UUID.
    #[error("the key `{key}` of the first event of a flow is the nil UUID, which cannot be a correlation id")]
    RootKey {
        /// The key as given.
        key: String,
    },
    /// A batch handler must name the cause of each event, with [`Tx::publish_for`](crate::Tx::publish_for).
    #[error("the event does not say which event of the batch caused it: use `publish_for`")]
    NoCause,
    /// Only a request that has published nothing yet can choose its flow.
    #[error("the transaction has its flow already: call `continue_flow_of` in a request, before it publishes")]
    HasFlow,
    /// The flow looks like a loop.
    #[error("the event would be {hops} hops from the start of its flow, which looks like a loop")]
    TooManyHops {
        /// The number of hops from the root to this event.
        hops: u16,
    },
    /// Headers and body together are larger than the limit of the contract.
    #[error("the message has {bytes} bytes with its headers, more than {limit}")]
    TooLarge {
        /// Bytes of headers and body.
        bytes: usize,
        /// The limit that was broken.
        limit: usize,
    },
    /// The database has gone back in time, and lacks the effects of an event of this key that the stream holds.
    #[error(
        "the key `{key}` is held after a rollback of the database; settle `meshctl dead list --reason diverged` first"
    )]
    Held {
        /// The key.
        key: String,
    },
    /// The context is over its limits.
    #[error(transparent)]
    Context(#[from] ContextError),
    /// The body breaks the JSON profile.
    #[error(transparent)]
    Body(#[from] EncodeError),
    /// A value cannot be a header.
    #[error(transparent)]
    Header(#[from] HeaderError),
    /// The key or the type cannot form a subject.
    #[error(transparent)]
    Subject(#[from] SubjectError),
    /// The header list cannot be serialised as JSON.
    #[error("the header list cannot be stored")]
    HeaderList(#[from] serde_json::Error),
}

/// An outbox row without the columns that the database fills in: its `seq`, its key's version and its time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StagedEvent {
    pub(crate) bucket_group: i16,
    pub(crate) event_id: Uuid,
    pub(crate) subject: String,
    pub(crate) event_type: String,
    pub(crate) key: String,
    /// JSON array of `[name, value]`.
    pub(crate) headers: String,
    pub(crate) payload: Vec<u8>,
    /// Present until [`flows::join`](super::flows::join) has completed the headers, if it has to.
    pub(crate) joining: Option<Joining>,
}

/// Bytes that the relay adds on the wire: the three headers from columns, id, expected stream, span, and the marks of an
/// atomic batch (names, values and separators, rounded up).
const RELAY_HEADERS_BYTES: usize = 512;

impl StagedEvent {
    /// `payload` is an encoded body.
    pub(crate) fn new(metadata: &Metadata, payload: Vec<u8>) -> Result<Self, PublishError> {
        let subject = Subject::new(&metadata.event_type, &metadata.key)?;
        let headers = stored_headers(metadata)?;
        check_size(&headers, payload.len())?;
        Ok(Self {
            bucket_group: super::bucket_group(subject.bucket()),
            event_id: metadata.id,
            event_type: metadata.event_type.to_string(),
            key: metadata.key.clone(),
            subject: subject.as_str().to_owned(),
            headers: serde_json::to_string(&headers)?,
            payload,
            joining: None,
        })
    }
}

/// All headers but the two that come from the row: its time and the version of its key.
fn stored_headers(metadata: &Metadata) -> Result<Vec<(String, String)>, HeaderError> {
    let mut list = metadata.to_headers()?;
    list.retain(|(name, _)| name != headers::CE_TIME && name != headers::CE_SEQUENCE);
    Ok(list)
}

fn check_size(headers: &[(String, String)], body: usize) -> Result<(), PublishError> {
    // ": " and CRLF around each header line.
    let lines: usize = headers.iter().map(|(name, value)| name.len() + value.len() + 4).sum();
    let headers = lines + RELAY_HEADERS_BYTES;
    let checks = [(headers, HEADERS_BYTES_MAX), (body, BODY_BYTES_MAX), (headers + body, MESSAGE_BYTES_MAX)];
    match checks.into_iter().find(|(bytes, limit)| bytes > limit) {
        Some((bytes, limit)) => Err(PublishError::TooLarge { bytes, limit }),
        None => Ok(()),
    }
}
