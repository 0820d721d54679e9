use serde_json::{Value, json};

use crate::{RawMessage, Timestamp, bucket, peek, peek_stored};

/// From Python's `uuid.uuid5(uuid.NAMESPACE_URL, "urn:mesh:event:/shop/eu A-17")`, and of `urn:mesh:flow:T-1`.
const ID: &str = "19a7a459-f80a-5ef2-a544-9ee83314381e";
const FLOW: &str = "dd8694a7-debd-58ad-beb6-b5934ef35a1d";

fn stored_at() -> Timestamp {
    "2026-01-31T09:30:00.123Z".parse().unwrap()
}

fn message(headers: &[(&str, &str)], body: &str) -> RawMessage {
    let headers = headers.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    RawMessage { subject: format!("evt.trips.trip_requested.v1.{}", bucket("T-1")), headers, body: body.into() }
}

/// The least that CloudEvents asks for, and the key.
fn event(more: &Value) -> String {
    let mut event = json!({
        "specversion": "1.0", "id": "A-17", "source": "/shop/eu", "type": "trips.trip_requested.v1", "subject": "T-1",
        "data": { "trip": "T-1" },
    });
    event.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    event.to_string()
}

const STRUCTURED: [(&str, &str); 1] = [("Content-Type", "application/cloudevents+json; charset=UTF-8")];

#[test]
fn every_mode_gives_the_same_event() {
    let binary = [
        ("ce-specversion", "1.0"),
        ("Ce-Id", "A-17"),
        ("ce-source", "%2Fshop%2Feu"),
        ("ce-type", "trips.trip_requested.v1"),
        ("ce-subject", "T-1"),
    ];
    let as_bytes = event(&json!({ "data": null, "data_base64": "eyJ0cmlwIjoiVC0xIn0=" }));
    for raw in [
        message(&binary, r#"{"trip":"T-1"}"#),
        message(&STRUCTURED, &event(&json!({}))),
        message(&[], &event(&json!({}))),
        message(&STRUCTURED, &as_bytes),
    ] {
        let read = peek_stored(&raw, stored_at()).unwrap();
        assert_eq!((read.id.to_string(), read.correlation_id.to_string()), (ID.to_owned(), FLOW.to_owned()), "{raw:?}");
        assert_eq!((read.time, read.source.as_str()), (stored_at(), "/shop/eu"));
        assert_eq!(read.extensions, [("ce-originalid".to_owned(), "A-17".to_owned())]);
        assert_eq!(*raw.data(), *br#"{"trip":"T-1"}"#);
        let normal = raw.normalized(stored_at());
        assert_eq!((peek(&normal), &normal.body[..]), (Ok(read), &br#"{"trip":"T-1"}"#[..]));
        assert_eq!(normal.clone().normalized(stored_at()), normal);
    }
}

#[test]
fn an_id_is_unique_within_its_source_unless_it_is_a_uuid() {
    let read = |more: Value| peek(&message(&STRUCTURED, &event(&more))).unwrap();
    assert_ne!(read(json!({ "source": "/shop/us" })).id.to_string(), ID);
    assert_eq!(read(json!({ "id": FLOW })).id.to_string(), FLOW);
    let next = read(json!({ "id": "100% \"new\"", "causationid": "A-17", "correlationid": "T-1", "priority": 7 }));
    assert_eq!((next.causation_id.unwrap().to_string(), next.correlation_id.to_string()), (ID.into(), FLOW.into()));
    let extensions = [("ce-originalid", "100% \"new\""), ("ce-priority", "7")];
    assert_eq!(next.extensions, extensions.map(|(name, value)| (name.to_owned(), value.to_owned())));
}

#[test]
fn what_cannot_be_read_is_named() {
    let batch = [("content-type", "application/cloudevents-batch+json")];
    for (raw, expected) in [
        (message(&batch, &format!("[{}]", event(&json!({})))), "no batch"),
        (message(&STRUCTURED, r#"{"trip":"T-1"}"#), "with `specversion`"),
        (message(&STRUCTURED, &event(&json!({})).replacen('{', r#"{"id":"other","#, 1)), "second member named \"id\""),
        (message(&STRUCTURED, &event(&json!({ "id": "" }))), "ce-id is missing"),
        (message(&STRUCTURED, &event(&json!({ "id": "a\nb" }))), "ce-id has a value with a control character"),
        (message(&STRUCTURED, &event(&json!({ "subject": null }))), "ce-partitionkey is missing"),
        (message(&STRUCTURED, &event(&json!({ "specversion": "0.3" }))), "ce-specversion is \"0.3\""),
        (message(&STRUCTURED, &event(&json!({ "datacontenttype": "text/xml" }))), "ce-datacontenttype is \"text/xml\""),
        (message(&STRUCTURED, &event(&json!({ "data_base64": "e30=" }))), "data_base64 contradicts"),
        (message(&STRUCTURED, &event(&json!({ "data": null, "data_base64": "?" }))), "expected Base64"),
        (message(&STRUCTURED, &event(&json!({ "subject": "T-2" }))), "does not agree"),
    ] {
        let error = peek(&raw).unwrap_err();
        let text = std::error::Error::source(&error).map_or_else(|| error.to_string(), ToString::to_string);
        assert!(text.contains(expected), "{text}");
    }
}
