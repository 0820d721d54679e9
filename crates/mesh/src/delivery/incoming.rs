//! A message on its way to its subscribers: its bytes, its envelope, and what is known about its deliveries.

use std::time::Duration;

use envelope::{DecodeError, EventType, Metadata, RawMessage, Subject, Timestamp, fingerprint, ids, peek, peek_stored};
use tokio::time::Instant;
use uuid::Uuid;

use super::content::Content;

/// One received message.
#[derive(Debug)]
pub(crate) struct Incoming {
    raw: RawMessage,
    metadata: Result<Metadata, DecodeError>,
    id: Uuid,
    unscoped_id: Option<Uuid>,
    stream_sequence: u64,
    received_at: Instant,
    redelivered: bool,
}

impl Incoming {
    /// `redelivered` is the server's word that the message was delivered before.
    pub(crate) fn new(raw: RawMessage, stream_sequence: u64, stored_at: Timestamp, redelivered: bool) -> Self {
        let metadata = peek_stored(&raw, stored_at);
        let id = match &metadata {
            Ok(metadata) => metadata.occurrence(),
            Err(_) => content_id(&raw, stored_at),
        };
        let may_be_scoped = metadata.as_ref().is_ok_and(|it| it.is_external() && it.occurrence_id.is_some());
        let unscoped = may_be_scoped.then(|| peek(&raw.clone().unscoped()).ok()).flatten();
        let unscoped_id = unscoped.map(|metadata| metadata.occurrence()).filter(|unscoped| *unscoped != id);
        Self { raw, metadata, id, unscoped_id, stream_sequence, received_at: Instant::now(), redelivered }
    }

    /// The id under which earlier releases recorded it, if that is not [`id`](Self::id): they took the UUID of an external
    /// producer as it was, whatever its source.
    pub(crate) fn unscoped_id(&self) -> Option<Uuid> {
        self.unscoped_id
    }

    /// The same message under its [unscoped id](Self::unscoped_id), if that is `recorded`. A delivery that began under that
    /// id ends under it, so that its stored call, its idempotency key and the ids of its events stay the same.
    pub(crate) fn recorded_as(&self, recorded: Uuid) -> Option<Self> {
        let id = self.unscoped_id.filter(|id| *id == recorded)?;
        let metadata = self.metadata.clone().map(|it| Metadata { occurrence_id: (id != it.id).then_some(id), ..it });
        Some(Self { raw: self.raw.clone(), metadata, id, unscoped_id: None, ..*self })
    }

    pub(crate) fn raw(&self) -> &RawMessage {
        &self.raw
    }

    /// The envelope, or why there is none.
    pub(crate) fn metadata(&self) -> Result<&Metadata, &DecodeError> {
        self.metadata.as_ref()
    }

    /// What its deliveries are remembered under: the id of what happened, the same in whatever major it is told, so that a
    /// subscriber that receives two twins handles one. For a message without a readable envelope, an id derived from its
    /// bytes.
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

    /// The digest of what it says.
    pub(crate) fn content(&self) -> Content {
        Content::of(&self.raw, self.key())
    }

    /// The type that the subject names: routing and permissions went by it.
    pub(crate) fn subject_type(&self) -> Option<EventType> {
        Subject::parse(&self.raw.subject).ok().map(|subject| subject.event_type().clone())
    }

    /// For tables and logs.
    pub(crate) fn event_type_text(&self) -> String {
        self.subject_type().map_or_else(|| self.raw.subject.clone(), |event_type| event_type.to_string())
    }

    pub(crate) fn stream_sequence(&self) -> u64 {
        self.stream_sequence
    }

    /// How long this process has had it. A restart begins anew, which only waits longer; no two clocks are compared.
    pub(crate) fn waited(&self) -> Duration {
        self.received_at.elapsed()
    }

    /// Whether an execution of this message may have happened before this process received it.
    pub(crate) fn is_redelivery(&self) -> bool {
        self.redelivered
    }
}

/// What a server adds to a delivery and not to the message.
const OF_THE_DELIVERY: &str = "Nats-Pin-Id";

/// Same bytes, same id, so that keeping the message twice keeps it once. The client gives headers in another order each time.
fn content_id(raw: &RawMessage, stored_at: Timestamp) -> Uuid {
    let mut headers: Vec<_> =
        raw.headers.iter().filter(|(name, _)| !name.eq_ignore_ascii_case(OF_THE_DELIVERY)).collect();
    headers.sort_unstable();
    let millis = u128::try_from(stored_at.unix_millis()).unwrap_or_default();
    let root = Uuid::from_u128(millis << 80);
    let nameless = EventType { domain: String::new(), name: String::new(), major: 0 };
    let hash = fingerprint(&nameless, &format!("{} {headers:?}", raw.subject), &raw.body);
    let label: String = hash.iter().map(|byte| format!("{byte:02x}")).collect();
    ids::derive_named(root, "undecodable", &label)
}
