//! An event as the stream recorded it.

use async_nats::jetstream::Message;
use envelope::{DecodeError, Metadata, RawMessage, Timestamp, fingerprint, headers, peek_stored};
use serde_json::Value;

use crate::links;

/// The event that a service publishes for `meshctl doctor`, to show that its events arrive.
pub const ROUTE_PROBED: &str = "route_probed";

/// An event with its stream sequence.
#[derive(Debug, Clone, PartialEq)]
pub struct RecordedEvent {
    /// Its stream sequence. Events are ordered by it, never by time.
    pub stream_sequence: u64,
    /// When the server stored it.
    pub stored_at: Timestamp,
    /// The envelope.
    pub metadata: Metadata,
    /// The body; null when it is not JSON. Long numbers are rounded here, so output uses an [`envelope::json::Json`].
    pub data: Value,
    /// Shows whether two messages with one id have the same content.
    pub fingerprint: [u8; 32],
}

impl RecordedEvent {
    /// Reads a message of the stream.
    ///
    /// # Errors
    /// When its headers are not a valid envelope, or its subject contradicts them.
    pub fn read(message: &Message) -> Result<Self, DecodeError> {
        let (stream_sequence, stored_at) = match message.info() {
            Ok(info) => (info.stream_sequence, Timestamp::from_offset(info.published)),
            // Only a message that was not delivered by JetStream lacks it.
            Err(_) => (0, Timestamp::from_offset(time::OffsetDateTime::UNIX_EPOCH)),
        };
        Self::new(stream_sequence, stored_at, &raw_message(message))
    }

    /// An event from its parts.
    ///
    /// # Errors
    /// As [`RecordedEvent::read`].
    pub fn new(stream_sequence: u64, stored_at: Timestamp, raw: &RawMessage) -> Result<Self, DecodeError> {
        Ok(Self::from_parts(stream_sequence, stored_at, peek_stored(raw, stored_at)?, &raw.data()))
    }

    /// An event whose headers have been read already.
    pub fn from_parts(stream_sequence: u64, stored_at: Timestamp, metadata: Metadata, body: &[u8]) -> Self {
        let fingerprint = fingerprint(&metadata.event_type, &metadata.key, body);
        let data = serde_json::from_slice(body).unwrap_or_default();
        Self { stream_sequence, stored_at, metadata, data, fingerprint }
    }

    /// Drops the body, the trace context and the extensions that only a displayed timeline needs. Bodies take most of the
    /// memory of a scan.
    pub fn without_body(mut self) -> Self {
        self.data = Value::Null;
        self.metadata.trace = None;
        let kept =
            [headers::CE_SCHEDULED, headers::CE_STARTEDBY, headers::CE_KEYFLOW, headers::CE_GAVEUP, links::CAUSE_FLOW];
        self.metadata.extensions.retain(|(name, _)| kept.contains(&name.as_str()));
        self.metadata.extensions.shrink_to_fit();
        self
    }

    /// Whether it is a probe of `meshctl doctor`, which belongs to no flow.
    pub fn is_probe(&self) -> bool {
        self.metadata.event_type.name == ROUTE_PROBED
    }

    /// Whether its flow may lack its cause. That of a scheduled event may have expired, and the record of an act
    /// may reach the stream after the event that the act has published. The cause of a link, or of a request's event
    /// about a further key, is in another flow.
    pub(crate) fn may_lack_cause(&self) -> bool {
        let metadata = &self.metadata;
        metadata.is_scheduled()
            || links::is_caused_elsewhere(metadata)
            || protocol::act::is_of_act(metadata)
            || metadata.may_follow_another_key()
    }

    /// The name of the event without its version, `<domain>.<event>`.
    pub fn qualified_name(&self) -> String {
        self.metadata.event_type.qualified_name()
    }

    /// The service that published it.
    pub fn service(&self) -> &str {
        let source = &self.metadata.source;
        source.strip_prefix("urn:mesh:").unwrap_or(source)
    }

    /// The subscriber, endpoint or timer that published it, without service and build.
    pub fn publisher(&self) -> &str {
        let name = self.metadata.emitter.split('@').next().unwrap_or_default();
        name.split_once('/').map_or(name, |(_service, publisher)| publisher)
    }
}

/// The subject, headers and body of a delivery.
pub fn raw_message(message: &Message) -> RawMessage {
    let headers = message.headers.iter().flat_map(|headers| headers.iter());
    let lines =
        headers.flat_map(|(name, values)| values.iter().map(move |value| (name.to_string(), value.to_string())));
    RawMessage { subject: message.subject.to_string(), headers: lines.collect(), body: message.payload.to_vec() }
}

/// `orders.order_created` for display: `OrderCreated`. The domain is left out, since the service stands beside it.
pub fn display_name(event: &str) -> String {
    let name = event.split('.').nth(1).unwrap_or(event);
    name.split('_').map(capitalised).collect()
}

/// `PayoutSent or PayoutDeclined of payouts`, or only the service if there are no events.
pub(crate) fn any_of_service(events: &[String], service: &str) -> String {
    if events.is_empty() { service.to_owned() } else { format!("{} of {service}", any_of(events)) }
}

/// `PayoutSent or PayoutDeclined`.
pub(crate) fn any_of(events: &[String]) -> String {
    events.iter().map(|event| display_name(event)).collect::<Vec<_>>().join(" or ")
}

/// The service that publishes an event: `orders` for `orders.order_created`.
pub(crate) fn service_of(event: &str) -> &str {
    event.split('.').next().unwrap_or_default()
}

fn capitalised(word: &str) -> String {
    let mut chars = word.chars();
    chars.next().map(|first| first.to_ascii_uppercase().to_string() + chars.as_str()).unwrap_or_default()
}
