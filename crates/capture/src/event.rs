//! An event as the stream stored it.

use envelope::{DecodeError, Event, Metadata, RawMessage, Timestamp, decode_peeked, peek};
use uuid::Uuid;

/// The name and the emitter of the built-in event that records an operator's act. The crate `control` has its format.
const ACT_RECORD: &str = "mesh_operator_acted";
const ACT_EMITTER: &str = "operator-act";

/// An event with its exact bytes and its position in the stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredEvent {
    raw: RawMessage,
    metadata: Metadata,
    sequence: u64,
    stored_at: Timestamp,
}

impl StoredEvent {
    /// Reads the envelope of a message. The `Nats-*` headers are dropped: they belong to one publish, and a server that
    /// got them again would act on them.
    ///
    /// # Errors
    /// When the headers are not a valid envelope, or disagree with the subject.
    pub fn new(raw: RawMessage, sequence: u64, stored_at: Timestamp) -> Result<Self, DecodeError> {
        let mut raw = raw.normalized(stored_at);
        raw.headers.retain(|(name, _)| !name.starts_with("Nats-"));
        raw.headers.sort_by(|(a, _), (b, _)| a.cmp(b));
        Ok(Self { metadata: peek(&raw)?, raw, sequence, stored_at })
    }

    /// Subject, headers and body.
    pub fn raw(&self) -> &RawMessage {
        &self.raw
    }

    /// The envelope.
    pub fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    /// Its stream sequence.
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// When the stream stored it.
    pub fn stored_at(&self) -> Timestamp {
        self.stored_at
    }

    /// The body as an `E`, upcast if it is of an older version. None for another type, or a body that does not decode.
    pub fn decode<E: Event>(&self) -> Option<E> {
        decode_peeked(&self.metadata, &self.raw).ok()
    }

    /// The service that published it.
    pub fn service(&self) -> &str {
        &self.metadata.event_type.domain
    }

    /// The name of the subscriber, operation or timer that published it; empty when `ce-emitter` names none.
    pub fn emitter(&self) -> &str {
        let name = self.metadata.emitter.split('@').next().unwrap_or_default();
        name.split_once('/').map_or(name, |(_service, name)| name)
    }

    /// Whether it was scheduled, and so published later than the transaction of its [`emitter`](Self::emitter).
    pub fn is_scheduled(&self) -> bool {
        self.metadata.is_scheduled()
    }

    /// Whether it is the record of an operator's act. No contract describes such an event, and no subscriber gets it.
    pub fn is_act_record(&self) -> bool {
        self.metadata.event_type.name == ACT_RECORD && self.emitter() == ACT_EMITTER && !self.metadata.is_external()
    }

    /// Its id.
    pub fn id(&self) -> Uuid {
        self.metadata.id
    }

    /// The id that all dual-published versions of it share, by which inboxes deduplicate.
    pub fn occurrence(&self) -> Uuid {
        self.metadata.occurrence()
    }
}
