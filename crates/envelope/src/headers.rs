//! The header names of the envelope, in the one spelling that is emitted.
//!
//! NATS keeps the case of names and matches them case-sensitively: a `nats-msg-id` in lower case is not seen by the server.
//! Readers fold `ce-*`, `content-type` and `mesh-*` to lower case.

/// CloudEvents version, always `1.0`.
pub const CE_SPECVERSION: &str = "ce-specversion";
/// Id of the event, a lower-case hyphenated UUID.
pub const CE_ID: &str = "ce-id";
/// The publisher: `urn:mesh:<service>`.
pub const CE_SOURCE: &str = "ce-source";
/// `<domain>.<event>.v<major>`.
pub const CE_TYPE: &str = "ce-type";
/// When it happened, `YYYY-MM-DDThh:mm:ss.SSSZ`.
pub const CE_TIME: &str = "ce-time";
/// The ordering key.
pub const CE_SUBJECT: &str = "ce-subject";
/// Media type of the body, `application/json`.
pub const CE_DATACONTENTTYPE: &str = "ce-datacontenttype";
/// The media type again, under the name that other CloudEvents libraries look for.
pub const CONTENT_TYPE: &str = "content-type";
/// `urn:mesh:schema:<domain>.<event>:<major>:<revision>`; informational.
pub const CE_DATASCHEMA: &str = "ce-dataschema";
/// Id of the flow.
pub const CE_CORRELATIONID: &str = "ce-correlationid";
/// Id of the event that caused this one; absent on entry events.
pub const CE_CAUSATIONID: &str = "ce-causationid";
/// The key whose bucket is in the subject.
pub const CE_PARTITIONKEY: &str = "ce-partitionkey";
/// The gapless version of the key in its source, 20 digits. It counts per key, where CloudEvents counts per source.
pub const CE_SEQUENCE: &str = "ce-sequence";
/// `<service>/<subscriber or endpoint>@<build>`.
pub const CE_EMITTER: &str = "ce-emitter";
/// W3C trace context of the transaction that wrote the event.
pub const CE_TRACEPARENT: &str = "ce-traceparent";
/// Vendor part of [`CE_TRACEPARENT`].
pub const CE_TRACESTATE: &str = "ce-tracestate";
/// Shared by all dual-published versions of one event: the id that major version 1 has, or would have.
pub const CE_OCCURRENCEID: &str = "ce-occurrenceid";
/// `true` on an event that was scheduled. Readers see it as an extension.
pub const CE_SCHEDULED: &str = "ce-scheduled";
/// The point in time for which the event, or else the nearest of its causes, was scheduled. Readers see it as an extension.
pub const CE_DUETIME: &str = "ce-duetime";
/// On an event that starts a flow of its own, the id of its cause's flow. It is not inherited. Readers see it as an extension.
pub const CE_STARTEDBY: &str = "ce-startedby";
/// On a subscriber's entry event about another key, the id of that key's flow. It is not inherited. Readers see it as an extension.
pub const CE_KEYFLOW: &str = "ce-keyflow";
/// On the events that a call publishes when it gives up, its last error. It is not inherited. Readers see it as an extension.
pub const CE_GAVEUP: &str = "ce-gaveup";
/// Precedes the name of each value of a [`FlowContext`](crate::FlowContext). Readers see those as extensions.
pub const CE_CONTEXT_PREFIX: &str = "ce-ctx";
/// The id that another producer gave to an event, when that is not a UUID. Readers add it, as an extension.
pub const CE_ORIGINALID: &str = "ce-originalid";
/// The `subject` of an external event, when that is not its ordering key. Readers add it, as an extension.
pub const CE_ORIGINALSUBJECT: &str = "ce-originalsubject";
/// The `partitionkey` of an external event, when that is not a valid key. Readers add it, as an extension.
pub const CE_ORIGINALPARTITIONKEY: &str = "ce-originalpartitionkey";
/// The `sequence` of an external event, when that is not an unsigned decimal. Readers add it, as an extension.
pub const CE_ORIGINALSEQUENCE: &str = "ce-originalsequence";
/// `true` on an external event that was normalized, so that the next reader does not scope its occurrence id again.
pub const MESH_ID_FINAL: &str = "mesh-id-final";
/// Depth of the causation chain: 0 on entry events, and 1 again on an event that was scheduled for later.
pub const MESH_HOPS: &str = "mesh-hops";
/// The event's position in its service's outbox. It follows the order of commits across keys more closely than the stream does,
/// which helps a recovery. Added by the relay since 0.5.0.
pub const MESH_POSITION: &str = "mesh-position";
/// Run id of a replay; absent on live traffic.
pub const MESH_REPLAY: &str = "mesh-replay";
/// Deduplication id for the server, equal to [`CE_ID`]. Added by the relay.
pub const NATS_MSG_ID: &str = "Nats-Msg-Id";
/// The stream that must store the message, `EVT`. Added by the relay.
pub const NATS_EXPECTED_STREAM: &str = "Nats-Expected-Stream";
/// Trace context of one hop. Added by the relay.
pub const TRACEPARENT: &str = "traceparent";
/// Vendor part of [`TRACEPARENT`]. Added by the relay.
pub const TRACESTATE: &str = "tracestate";

/// Every header that the envelope gives a meaning to.
pub const ENVELOPE: [&str; 18] = [
    CE_SPECVERSION,
    CE_ID,
    CE_SOURCE,
    CE_TYPE,
    CE_TIME,
    CE_SUBJECT,
    CE_DATACONTENTTYPE,
    CONTENT_TYPE,
    CE_DATASCHEMA,
    CE_CORRELATIONID,
    CE_CAUSATIONID,
    CE_PARTITIONKEY,
    CE_SEQUENCE,
    CE_EMITTER,
    MESH_HOPS,
    CE_TRACEPARENT,
    CE_TRACESTATE,
    CE_OCCURRENCEID,
];

/// How many bytes NATS uses to write these headers: the version line, one line for each, and the empty line.
pub fn wire_bytes<'a>(headers: impl IntoIterator<Item = (&'a str, &'a str)>) -> usize {
    const FRAME: usize = "NATS/1.0\r\n\r\n".len();
    const LINE: usize = ": \r\n".len();
    headers.into_iter().fold(FRAME, |sum, (name, value)| sum + name.len() + value.len() + LINE)
}

/// Whether `source` is a producer outside the mesh.
pub(crate) fn is_external(source: &str) -> bool {
    !source.starts_with("urn:mesh:")
}
