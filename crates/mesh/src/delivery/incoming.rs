//! A received message: its bytes, its envelope and its delivery metadata.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use envelope::{DecodeError, EventType, Metadata, RawMessage, Subject, Timestamp, fingerprint, ids, peek, peek_stored};
use tokio::time::Instant;
use uuid::Uuid;

use super::content::Content;
use crate::base::redaction;
use crate::base::sharing::HandlerTime;
use crate::handler::failure::Failure;

/// One received message.
#[derive(Debug)]
pub(crate) struct Incoming {
    raw: RawMessage,
    metadata: Result<Metadata, DecodeError>,
    id: Uuid,
    unscoped_id: Option<Uuid>,
    stream_sequence: u64,
    stored_at: Timestamp,
    received_at: Instant,
    redelivered: bool,
    pub(crate) handler_time: HandlerTime,
    /// The saga's state or the call's result that the last error of a handler has quoted.
    quoted_input: Mutex<String>,
    pub(crate) batch_failures: BatchFailures,
}

/// The failures with which a message's handlers have left a batch, by subscriber. Each stands for the execution of the first
/// attempt, which the ordinary delivery then counts and concludes.
#[derive(Debug, Default)]
pub(crate) struct BatchFailures(Mutex<HashMap<&'static str, Failure>>);

impl BatchFailures {
    pub(crate) fn insert(&self, subscriber: &'static str, failure: Failure) {
        self.lock().insert(subscriber, failure);
    }

    pub(crate) fn contains(&self, subscriber: &str) -> bool {
        self.lock().contains_key(subscriber)
    }

    pub(super) fn take(&self, subscriber: &str) -> Option<Failure> {
        self.lock().remove(subscriber)
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<&'static str, Failure>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Incoming {
    /// `redelivered` is whether the server reports an earlier delivery of the message.
    pub(crate) fn new(raw: RawMessage, stream_sequence: u64, stored_at: Timestamp, redelivered: bool) -> Self {
        let metadata = peek_stored(&raw, stored_at);
        let id = match &metadata {
            Ok(metadata) => metadata.occurrence(),
            Err(_) => content_id(&raw, stored_at),
        };
        let may_be_scoped = metadata.as_ref().is_ok_and(|it| it.is_external() && it.occurrence_id.is_some());
        let unscoped = may_be_scoped.then(|| peek(&raw.clone().unscoped()).ok()).flatten();
        let unscoped_id = unscoped.map(|metadata| metadata.occurrence()).filter(|unscoped| *unscoped != id);
        let received_at = Instant::now();
        let handler_time = HandlerTime::default();
        let quoted_input = Mutex::default();
        Self {
            raw,
            metadata,
            id,
            unscoped_id,
            stream_sequence,
            stored_at,
            received_at,
            redelivered,
            handler_time,
            quoted_input,
            batch_failures: BatchFailures::default(),
        }
    }

    /// The id under which earlier releases recorded the message, if it differs from [`id`](Self::id). They used an external
    /// producer's UUID as it was, without scoping it by source.
    pub(crate) fn unscoped_id(&self) -> Option<Uuid> {
        self.unscoped_id
    }

    /// The id under which the message is recorded if another event has used its id before.
    pub(crate) fn conflict_id(&self) -> Uuid {
        ids::derive_named(self.id, "conflict", &self.content().0.to_string())
    }

    /// The same message under its [unscoped id](Self::unscoped_id) or its [conflict id](Self::conflict_id), if that is `id`.
    /// A delivery that began under that id ends under it, so that its stored call, its idempotency key and the ids of its events
    /// stay the same.
    pub(crate) fn recorded_as(&self, id: Uuid) -> Option<Self> {
        let is_other_id = self.unscoped_id == Some(id) || (id != self.id && id == self.conflict_id());
        if !is_other_id {
            return None;
        }
        let metadata = self.metadata.clone().map(|it| Metadata { occurrence_id: (id != it.id).then_some(id), ..it });
        Some(Self {
            raw: self.raw.clone(),
            metadata,
            id,
            unscoped_id: None,
            handler_time: HandlerTime::default(),
            quoted_input: Mutex::default(),
            batch_failures: BatchFailures::default(),
            ..*self
        })
    }

    /// Sets [`is_redelivery`](Self::is_redelivery).
    pub(crate) fn mark_as_redelivered(&mut self) {
        self.redelivered = true;
    }

    pub(crate) fn raw(&self) -> &RawMessage {
        &self.raw
    }

    /// The envelope, or why there is none.
    pub(crate) fn metadata(&self) -> Result<&Metadata, &DecodeError> {
        self.metadata.as_ref()
    }

    /// The id under which deliveries are recorded: the occurrence id, which all major versions share, so that a subscriber
    /// handles only one dual-published version. Without a readable envelope, the id is derived from the message's bytes.
    pub(crate) fn id(&self) -> Uuid {
        self.id
    }

    /// The ordering key; for a message without a readable one, its subject.
    pub(crate) fn key(&self) -> &str {
        match &self.metadata {
            Ok(metadata) => &metadata.key,
            Err(_) => &self.raw.subject,
        }
    }

    /// The digest of the message's content.
    pub(crate) fn content(&self) -> Content {
        Content::of(&self.raw, self.key())
    }

    /// The event type in the subject, on which routing and permissions are based.
    pub(crate) fn subject_type(&self) -> Option<EventType> {
        Subject::parse(&self.raw.subject).ok().map(|subject| subject.event_type().clone())
    }

    /// The event type, or else the subject, for tables and logs.
    pub(crate) fn event_type_text(&self) -> String {
        self.subject_type().map_or_else(|| self.raw.subject.clone(), |event_type| event_type.to_string())
    }

    /// The text of its handler's error as a log may have it, which is without the values that the handler was given.
    pub(crate) fn for_log(&self, error: &str) -> String {
        let input = [&self.raw.body[..], b" ", self.quoted_input().as_bytes()].concat();
        redaction::for_log(error, &input, self.key())
    }

    /// Makes [`for_log`](Self::for_log) mask the values of this JSON too.
    pub(super) fn note_quoted(&self, input: &str) {
        input.clone_into(&mut self.quoted_input());
    }

    fn quoted_input(&self) -> MutexGuard<'_, String> {
        self.quoted_input.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn stream_sequence(&self) -> u64 {
        self.stream_sequence
    }

    /// When the stream stored the message or, for a dead letter, when that was stored.
    pub(crate) fn stored_at(&self) -> Timestamp {
        self.stored_at
    }

    /// The time since this process received the message. A restart resets it, which only lengthens a wait and avoids comparing
    /// clocks.
    pub(crate) fn waited(&self) -> Duration {
        self.received_at.elapsed()
    }

    /// Whether an execution of this message may have happened before this process received it.
    pub(crate) fn is_redelivery(&self) -> bool {
        self.redelivered
    }
}

/// A header that the server adds to a delivery. It is not part of the stored message.
const PIN_ID_HEADER: &str = "Nats-Pin-Id";

/// Derives an id from the bytes, so that a redelivery is dead-lettered only once. Headers are sorted because their order varies.
fn content_id(raw: &RawMessage, stored_at: Timestamp) -> Uuid {
    let mut headers: Vec<_> =
        raw.headers.iter().filter(|(name, _)| !name.eq_ignore_ascii_case(PIN_ID_HEADER)).collect();
    headers.sort_unstable();
    let millis = u128::try_from(stored_at.unix_millis()).unwrap_or_default();
    let root = Uuid::from_u128(millis << 80);
    let nameless = EventType { domain: String::new(), name: String::new(), major: 0 };
    let hash = fingerprint(&nameless, &format!("{} {headers:?}", raw.subject), &raw.body);
    let label = hex::encode(hash);
    ids::derive_named(root, "undecodable", &label)
}
