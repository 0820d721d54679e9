//! An event's metadata, and its encoding as headers.

mod read;

use uuid::Uuid;

use crate::{
    EventType, EventTypeError, Timestamp, headers, ids,
    limits::{HEADERS_BYTES_MAX, HEADERS_RESERVED_BYTES},
    percent,
};

const SPEC_VERSION: &str = "1.0";
const JSON: &str = "application/json";
const SCHEMA_ROOT: &str = "urn:mesh:schema:";
/// The length that W3C Trace Context asks every system to propagate; a longer `tracestate` may be dropped.
const TRACESTATE_BYTES_MAX: usize = 512;

/// The CloudEvents attributes of one event, as its headers carry them.
///
/// # Examples
/// ```
/// let headers = [
///     ("ce-specversion", "1.0"),
///     ("ce-id", "0198d2f0-1c2b-7000-8000-0000000000aa"),
///     ("ce-source", "urn:mesh:trips"),
///     ("ce-type", "trips.trip_requested.v1"),
///     ("ce-time", "2026-01-31T09:30:00.123Z"),
///     ("ce-subject", "T-1"),
///     ("ce-correlationid", "0198d2f0-1c2b-7000-8000-0000000000aa"),
/// ];
/// let message = envelope::RawMessage {
///     subject: format!("evt.trips.trip_requested.v1.{}", envelope::bucket("T-1")),
///     headers: headers.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
///     body: br#"{"trip":"T-1"}"#.into(),
/// };
///
/// let metadata = envelope::peek(&message).unwrap();
/// assert_eq!((metadata.key.as_str(), metadata.causation_id), ("T-1", None));
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Metadata {
    /// The event's id, which stays the same when it is republished.
    pub id: Uuid,
    /// The publisher: `urn:mesh:<service>`.
    pub source: String,
    /// The event's type.
    pub event_type: EventType,
    /// When it happened, by the transaction that wrote it.
    pub time: Timestamp,
    /// The ordering key; order is guaranteed within a key.
    pub key: String,
    /// The schema revision that the publisher knew.
    pub revision: u16,
    /// The flow's id, shared by all events that descend from one root.
    pub correlation_id: Uuid,
    /// The event that caused this one; `None` on an entry event.
    pub causation_id: Option<Uuid>,
    /// Gapless version of the key in its source, from 1. 0 while it is not known; then no header is written.
    pub sequence: u64,
    /// `<service>/<subscriber or endpoint>@<build>`.
    pub emitter: String,
    /// The length of the causation chain from the flow's root to this event. It restarts at 1 with an event that was
    /// scheduled for later.
    pub hops: u16,
    /// The trace context of the transaction that wrote the event.
    pub trace: Option<TraceContext>,
    /// Shared by all dual-published versions of the event; absent when only major version 1 is published. For a UUID
    /// of a producer outside the mesh it is [scoped by the source](crate::ids::of_source). See [`Metadata::occurrence`].
    pub occurrence_id: Option<Uuid>,
    /// Unknown `ce-*` headers: the lower-case name with its prefix, and the decoded value.
    pub extensions: Vec<(String, String)>,
}

/// A W3C trace context.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TraceContext {
    /// `<version>-<trace id>-<parent id>-<flags>`.
    pub traceparent: String,
    /// Vendor-specific trace data.
    pub tracestate: Option<String>,
}

impl TraceContext {
    /// Whether `traceparent` has the form of version 00 or of a later version that extends it.
    pub fn is_valid(&self) -> bool {
        let hex = |text: &str, len| {
            text.len() == len && text.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b))
        };
        let set = |text: &str| text.bytes().any(|b| b != b'0');
        let mut parts = self.traceparent.splitn(5, '-');
        let (Some(version), Some(trace), Some(parent), Some(flags)) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return false;
        };
        let extended = parts.next().is_some();
        hex(version, 2)
            && version != "ff"
            && hex(trace, 32)
            && set(trace)
            && hex(parent, 16)
            && set(parent)
            && hex(flags, 2)
            && !(extended && version == "00")
            && percent::is_identity(&self.traceparent)
    }
}

/// Why headers cannot be read or written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HeaderError {
    /// A required header is not there.
    #[error("header {0} is missing")]
    Missing(&'static str),
    /// One name, in any case, came with two different values, or two headers that must agree do not.
    #[error("header {0} contradicts another header")]
    Contradiction(String),
    /// The value cannot be decoded.
    #[error("header {name} has a value with {why}")]
    Encoding {
        /// The header's name, in lower case.
        name: String,
        /// Why the value cannot be decoded.
        why: percent::DecodeValueError,
    },
    /// The decoded value is not valid for this header.
    #[error("header {name} is {value:?}, expected {expected}")]
    Invalid {
        /// The header's name, in lower case.
        name: &'static str,
        /// The value as decoded, shortened.
        value: String,
        /// The form that it must have.
        expected: &'static str,
    },
    /// `ce-type` is outside the grammar.
    #[error("header ce-type is not a valid event type")]
    Type(#[from] EventTypeError),
    /// The whole event is in the body (CloudEvents structured mode) according to this media type, and cannot be read there.
    #[error(
        "content-type {0:?}: structured mode needs one CloudEvent as a JSON object with `specversion`, and no batch"
    )]
    StructuredMode(String),
    /// A value would need percent-encoding, which not every CloudEvents library decodes; or an extension's name or
    /// value cannot be written at all.
    #[error("header {0} cannot be published: it must be visible ASCII without % and \", and not empty")]
    NotPlain(String),
    /// The headers leave no room for what the relay adds.
    #[error("headers of {0} bytes: at most {max} may be published", max = HEADERS_BYTES_MAX - HEADERS_RESERVED_BYTES)]
    TooLarge(usize),
}

impl Metadata {
    /// The id that all dual-published versions of this event share. Consumers deduplicate by it.
    ///
    /// For the mesh's own events it is the id of major version 1, so a consumer that knows only that version has recorded
    /// the same id. Unlike [`id`](Self::id), it differs between two producers that use the same UUID.
    pub fn occurrence(&self) -> Uuid {
        self.occurrence_id.unwrap_or(self.id)
    }

    /// The value of the extension with this header name.
    pub fn extension(&self, name: &str) -> Option<&str> {
        self.extensions.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// Whether the event was scheduled, and so published some time after its cause was handled.
    pub fn is_scheduled(&self) -> bool {
        self.extension(headers::CE_SCHEDULED).is_some()
    }

    /// The flow from which a handler started this event's flow, if this is the event that it started it with.
    pub fn started_by(&self) -> Option<Uuid> {
        self.extension(headers::CE_STARTEDBY)?.parse().ok()
    }

    /// The flow that starts from the event's key. If its headers do not show the kind of the key, this is the id without a kind.
    pub fn flow_of_key(&self) -> Uuid {
        let named = self.extension(headers::CE_KEYFLOW).and_then(|id| id.parse().ok());
        let flow = named.unwrap_or(self.correlation_id);
        if ids::is_flow_of(flow, &self.key) { flow } else { ids::flow(&self.key) }
    }

    /// Whether it may be a further event of a request that has published under several keys. Its cause is then the
    /// request's first event, which is in the flow of another key.
    ///
    /// A subscriber's events have the same headers. But its first one has the ordinal 0, which no request derives, so
    /// that event still shows that a flow has lost its beginning.
    pub fn may_follow_another_key(&self) -> bool {
        let Some(cause) = self.causation_id else { return false };
        let id = self.occurrence();
        let is_derived = id.get_version_num() == 8 && ids::millis(id) == ids::millis(cause);
        is_derived
            && self.hops == 1
            && !self.is_scheduled()
            && ids::is_flow_of(self.correlation_id, &self.key)
            && id != ids::derive(cause, &self.emitter, 0)
    }

    /// Whether the producer is outside the mesh: its source is not `urn:mesh:<service>`.
    pub fn is_external(&self) -> bool {
        headers::is_external(&self.source)
    }

    /// All headers of the envelope, in a fixed order. The relay adds `Nats-*` and the trace context of its own hop.
    ///
    /// The values that the mesh generates need no percent-encoding. Received text (extensions, `tracestate`) is encoded
    /// where necessary. A malformed trace context and a `tracestate` of more than 512 bytes are left out, so that
    /// tracing never blocks an event.
    ///
    /// # Errors
    /// When a generated value is empty or would need encoding, an extension's name is not a header name, or the headers
    /// are too large.
    pub fn to_headers(&self) -> Result<Vec<(String, String)>, HeaderError> {
        self.event_type.check()?;
        let mut lines = self.required_lines();
        let optional = [
            (headers::CE_CAUSATIONID, self.causation_id.map(|id| id.to_string())),
            (headers::CE_SEQUENCE, (self.sequence > 0).then(|| format!("{:020}", self.sequence))),
            (headers::CE_OCCURRENCEID, self.occurrence_id.map(|id| id.to_string())),
        ];
        lines.extend(optional.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))));
        if let Some((name, _)) = lines.iter().find(|(_, value)| value.is_empty() || !percent::is_identity(value)) {
            return Err(HeaderError::NotPlain(name.clone()));
        }
        self.add_foreign_lines(&mut lines)?;
        let bytes = headers::wire_bytes(lines.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        if bytes > HEADERS_BYTES_MAX - HEADERS_RESERVED_BYTES { Err(HeaderError::TooLarge(bytes)) } else { Ok(lines) }
    }

    fn required_lines(&self) -> Vec<(String, String)> {
        let EventType { major, .. } = self.event_type;
        [
            (headers::CE_SPECVERSION, SPEC_VERSION.to_owned()),
            (headers::CE_ID, self.id.to_string()),
            (headers::CE_SOURCE, self.source.clone()),
            (headers::CE_TYPE, self.event_type.to_string()),
            (headers::CE_TIME, self.time.to_string()),
            (headers::CE_SUBJECT, self.key.clone()),
            (headers::CE_DATACONTENTTYPE, JSON.to_owned()),
            (headers::CONTENT_TYPE, JSON.to_owned()),
            (
                headers::CE_DATASCHEMA,
                format!("{SCHEMA_ROOT}{}:{major}:{}", self.event_type.qualified_name(), self.revision),
            ),
            (headers::CE_CORRELATIONID, self.correlation_id.to_string()),
            (headers::CE_PARTITIONKEY, self.key.clone()),
            (headers::CE_EMITTER, self.emitter.clone()),
            (headers::MESH_HOPS, self.hops.to_string()),
        ]
        .map(|(name, value)| (name.to_owned(), value))
        .into()
    }

    /// Adds the headers whose values the mesh did not generate: the trace context and the extensions.
    fn add_foreign_lines(&self, lines: &mut Vec<(String, String)>) -> Result<(), HeaderError> {
        if let Some(trace) = self.trace.as_ref().filter(|trace| trace.is_valid()) {
            lines.push((headers::CE_TRACEPARENT.to_owned(), trace.traceparent.clone()));
            let state =
                trace.tracestate.as_ref().filter(|state| is_readable(state)).map(|state| percent::encode(state));
            if let Some(state) = state.filter(|state| state.len() <= TRACESTATE_BYTES_MAX) {
                lines.push((headers::CE_TRACESTATE.to_owned(), state));
            }
        }
        for (name, value) in &self.extensions {
            if !is_extension(name) || !is_readable(value) {
                return Err(HeaderError::NotPlain(name.clone()));
            }
            if lines.iter().any(|(taken, _)| taken == name) {
                return Err(HeaderError::Contradiction(name.clone()));
            }
            lines.push((name.clone(), percent::encode(value)));
        }
        Ok(())
    }
}

/// Whether `name` is a `ce-` header that this version gives no meaning to.
fn is_extension(name: &str) -> bool {
    let attribute = name.strip_prefix("ce-").unwrap_or_default();
    let legal = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || matches!(b, b'-' | b'_' | b'.');
    !attribute.is_empty() && attribute.bytes().all(legal) && !headers::ENVELOPE.contains(&name)
}

/// Whether a received value survives percent-encoding here and decoding by a reader.
fn is_readable(value: &str) -> bool {
    !value.is_empty() && !value.chars().any(char::is_control)
}

#[cfg(test)]
mod tests;
