//! The JSON Schema of an event's headers.

use envelope::headers;
use serde_json::{Map, Value, json};

const UUID: &str = "^[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}$";
const TYPE: &str = "^[a-z][a-z0-9_]{0,31}\\.[a-z][a-z0-9_]{0,31}\\.v[1-9][0-9]{0,2}$";
const TIME: &str = "^[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}\\.[0-9]{3}Z$";
const KEY: &str = "^[!#$&-~]{1,128}$";
const EMITTER: &str = "^[!#$&-~]+$";
const SOURCE: &str = "^urn:mesh:[a-z][a-z0-9_]{0,31}$";
const DATASCHEMA: &str = "^urn:mesh:schema:[a-z][a-z0-9_.]*:[1-9][0-9]*:[1-9][0-9]*$";
const SEQUENCE: &str = "^[0-9]{20}$";
const TRACEPARENT: &str = "^[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}(-.*)?$";

/// Whether a publisher must write the header.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Need {
    Always,
    Sometimes,
}

use Need::{Always, Sometimes};

/// Name, need, pattern, meaning.
const ROWS: [(&str, Need, &str, &str); 21] = [
    (headers::CE_SPECVERSION, Always, "^1\\.0$", "Version of CloudEvents."),
    (headers::CE_ID, Always, UUID, "The event's id, which stays the same when it is republished. Never nil."),
    (headers::CE_SOURCE, Always, SOURCE, "The service that published the event."),
    (headers::CE_TYPE, Always, TYPE, "The event's name and major version; matches the subject."),
    (headers::CE_TIME, Always, TIME, "When it happened, by the transaction that stored it. Never order by it."),
    (headers::CE_SUBJECT, Always, KEY, "The ordering key: the entity that the event is about."),
    (headers::CE_DATACONTENTTYPE, Always, "^application/json$", "Media type of the body."),
    (headers::CONTENT_TYPE, Always, "^application/json$", "The same, for CloudEvents libraries that look here."),
    (
        headers::CE_DATASCHEMA,
        Always,
        DATASCHEMA,
        "The schema, major version and revision that the publisher knew; informational.",
    ),
    (headers::CE_CORRELATIONID, Always, UUID, "The flow: the same on all of its events."),
    (headers::CE_CAUSATIONID, Sometimes, UUID, "ce-id of the event that caused this one; absent on entry events."),
    (headers::CE_PARTITIONKEY, Always, KEY, "The key whose bucket is in the subject; equal to ce-subject."),
    (
        headers::CE_SEQUENCE,
        Always,
        SEQUENCE,
        "Version of the key in its source: 1, 2, 3 without gaps, padded with zeros. It counts per key, where the CloudEvents \
         extension `sequence` counts per source: compare it only between events with the same `ce-source` and `ce-partitionkey`.",
    ),
    (headers::CE_EMITTER, Always, EMITTER, "<service>/<subscriber or endpoint>@<build>."),
    (
        headers::MESH_HOPS,
        Always,
        "^[0-9]{1,5}$",
        "Length of the causation chain from the flow's root, 0 on entry events; at most 32.",
    ),
    (headers::CE_TRACEPARENT, Sometimes, TRACEPARENT, "W3C trace context of the transaction that stored the event."),
    (headers::CE_TRACESTATE, Sometimes, ".", "Vendor part of ce-traceparent."),
    (
        headers::CE_OCCURRENCEID,
        Sometimes,
        UUID,
        "Shared by all major versions of one event: the id of version 1. Absent when only version 1 is published.",
    ),
    (headers::NATS_MSG_ID, Always, UUID, "Equal to ce-id. The name is case-sensitive for the server."),
    (headers::NATS_EXPECTED_STREAM, Always, "^EVT$", "The stream that must store it. The name is case-sensitive."),
    (
        headers::MESH_REPLAY,
        Sometimes,
        ".",
        "Id of the run on messages that are replayed from a capture; absent on live ones.",
    ),
];

/// The schema of an event's headers. Other headers are allowed and ignored.
pub(super) fn schema() -> Value {
    let properties: Map<String, Value> = ROWS
        .iter()
        .map(|(name, _, pattern, meaning)| {
            let property = json!({ "type": "string", "pattern": pattern, "description": meaning });
            ((*name).to_owned(), property)
        })
        .collect();
    json!({ "type": "object", "properties": properties, "required": always() })
}

/// The headers that every event carries.
pub fn always() -> Vec<&'static str> {
    ROWS.iter().filter(|(_, need, ..)| *need == Always).map(|(name, ..)| *name).collect()
}
