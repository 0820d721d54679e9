//! Tests how CloudEvents of other producers are normalized.

use proptest::{prelude::*, sample::select, test_runner::RngSeed};
use serde_json::{Map, Value, json};

use crate::{BUCKETS, Metadata, RawMessage, Timestamp, bucket, ids, peek, peek_stored, percent};

/// From Python's `uuid.uuid5(uuid.NAMESPACE_URL, "urn:mesh:event:/shop/eu A-17")`, and of `urn:mesh:flow:T-1`.
const ID: &str = "19a7a459-f80a-5ef2-a544-9ee83314381e";
const FLOW: &str = "dd8694a7-debd-58ad-beb6-b5934ef35a1d";
/// The UUID `FLOW` as an id of `/shop/eu`, computed with Python's `hashlib`. Inboxes store it, so it is frozen.
const SCOPED: &str = "dd8694a7-debd-8389-aeeb-3b2e982eb0e0";
const NIL: &str = "00000000-0000-0000-0000-000000000000";

fn stored_at() -> Timestamp {
    "2026-01-31T09:30:00.123Z".parse().unwrap()
}

fn message(headers: &[(&str, &str)], body: &str) -> RawMessage {
    let headers = headers.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    RawMessage { subject: format!("evt.trips.trip_requested.v1.{}", bucket("T-1")), headers, body: body.into() }
}

/// An event with the required CloudEvents attributes, a key, and the attributes in `more`.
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
fn an_id_is_unique_within_its_source() {
    let read = |more: Value| peek(&message(&STRUCTURED, &event(&more))).unwrap();
    for id in ["A-17", FLOW, NIL] {
        let [eu, us] = ["/shop/eu", "/shop/us"].map(|source| read(json!({ "id": id, "source": source })));
        assert_ne!(eu.occurrence(), us.occurrence(), "{id}");
    }
    let uuid = read(json!({ "id": FLOW }));
    assert_eq!((uuid.id.to_string(), uuid.occurrence().to_string()), (FLOW.into(), SCOPED.into()));
    let second_version = read(json!({ "id": "A-17/v2", "occurrenceid": FLOW }));
    assert_eq!(second_version.occurrence(), uuid.occurrence());
    assert_eq!(read(json!({ "id": FLOW, "source": "urn:mesh:trips" })).occurrence().to_string(), FLOW);
    let unscoped = message(&STRUCTURED, &event(&json!({ "id": FLOW }))).unscoped();
    assert_eq!(peek(&unscoped.normalized(stored_at())).unwrap().occurrence().to_string(), FLOW);

    let next = read(json!({ "id": "100% \"new\"", "causationid": "A-17", "correlationid": "T-1", "priority": 7 }));
    assert_eq!((next.causation_id.unwrap().to_string(), next.correlation_id.to_string()), (ID.into(), FLOW.into()));
    let extensions = [("ce-originalid", "100% \"new\""), ("ce-priority", "7")];
    assert_eq!(next.extensions, extensions.map(|(name, value)| (name.to_owned(), value.to_owned())));
}

/// The event in structured mode, and in binary mode from an SDK that percent-encodes and from one that does not.
fn in_every_mode(more: &Value) -> [RawMessage; 3] {
    let structured = message(&STRUCTURED, &event(more));
    let fields: Map<String, Value> = serde_json::from_slice(&structured.body).unwrap();
    let binary = |encode: fn(&str) -> String| {
        let attributes = fields.iter().filter(|(name, value)| *name != "data" && !value.is_null());
        let headers = attributes.map(|(name, value)| {
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            if name == "datacontenttype" {
                ("Content-Type".into(), text)
            } else {
                (format!("ce-{name}"), encode(&text))
            }
        });
        let body = if fields["data"].is_null() { Vec::new() } else { fields["data"].to_string().into() };
        RawMessage { subject: structured.subject.clone(), headers: headers.collect(), body }
    };
    [binary(percent::encode), binary(str::to_owned), structured]
}

/// The envelope, which has to be the same in every mode, and after a tool has stored the normalized message.
fn read_in_bucket(more: &Value, bucket: u32) -> Metadata {
    let subject = format!("evt.trips.trip_requested.v1.{bucket}");
    let [first, others @ ..] = in_every_mode(more).map(|raw| {
        let raw = RawMessage { subject: subject.clone(), ..raw };
        let read = peek_stored(&raw, stored_at()).unwrap_or_else(|error| panic!("{raw:?}: {error:?}"));
        let normal = raw.normalized(stored_at());
        let strict = Metadata::from_headers(normal.headers.iter().map(|(name, value)| (&**name, &**value)));
        assert_eq!((strict.as_ref(), peek(&normal).as_ref()), (Ok(&read), Ok(&read)), "{more}");
        assert_eq!(normal.clone().normalized(stored_at()), normal);
        read
    });
    assert_eq!(others, [first.clone(), first.clone()], "{more}");
    first
}

fn read(more: &Value) -> Metadata {
    read_in_bucket(more, bucket("T-1"))
}

fn extension<'a>(metadata: &'a Metadata, name: &str) -> Option<&'a str> {
    metadata.extensions.iter().find(|(known, _)| known[3..] == *name).map(|(_, value)| value.as_str())
}

#[test]
fn these_attributes_leave_the_envelope_as_it_is() {
    let plain = read(&json!({}));
    for more in [
        json!({ "datacontenttype": "application/json; charset=\"utf-8\"" }),
        json!({ "datacontenttype": "text/json" }),
        json!({ "datacontenttype": "Application/Vnd.Example.Trip+JSON; v=100%" }),
        json!({ "dataschema": "https://schemas.example/trip%2Fv1.json#/$defs/a" }),
        json!({ "time": "2026-01-31T10:30:00.123456789012+01:00" }),
        json!({ "time": "2026-01-31t09:30:00.123z" }),
        json!({ "time": "2026-01-31T09:30:00.123-00:00" }),
        json!({ "time": null, "dataschema": null, "datacontenttype": null, "unset": null }),
        json!({ "partitionkey": "T-1" }),
        json!({ "partitionkey": "T-1", "subject": null }),
        json!({ "correlationid": "", "causationid": "", "partitionkey": "", "sequence": "" }),
        json!({ "correlationid": NIL, "causationid": NIL, "occurrenceid": NIL }),
        json!({ "traceparent": "100% wrong", "tracestate": "a=5%" }),
    ] {
        assert_eq!(read(&more), plain, "{more}");
    }
}

#[test]
fn every_kind_of_source_and_id_is_read_as_sent() {
    let sources = ["https://a.example/b?c=d#e", "mailto:a@example.com", "urn:uuid:6e8bc430", "1-555-123", "/a%ffb"];
    for (source, id) in sources.into_iter().zip(["1", "20% off", "é 😀", NIL, &"x".repeat(1_000)]) {
        let read = read(&json!({ "source": source, "id": id }));
        assert_eq!((read.source.as_str(), extension(&read, "originalid")), (source, Some(id)));
    }
}

#[test]
fn extensions_of_every_type_and_the_documented_ones_reach_the_handler() {
    let extensions = json!({
        "boolean": true, "integer": -2_147_483_648_i64, "string": "20% off \"é\" 😀", "empty": "", "binary": "+/8=",
        "uri": "https://a.example/%E9", "reference": "../a%0Ab", "timestamp": "2026-01-31T09:30:00+01:00", "0": "%",
        "anamethatislongerthantwentycharacters": "a",
        "authtype": "app_user", "authid": "7", "authclaims": "{\"share\": \"5%\"}", "dataref": "https://a.example/1",
        "dataclassification": "internal", "deprecated": true, "expirytime": "2027-01-01T00:00:00Z",
        "recordedtime": "2026-01-31T09:30:00Z", "sampledrate": 30, "sequencetype": "Integer", "severitytext": "WARN",
        "severitynumber": 13,
    });
    let read = read(&extensions);
    for (name, value) in extensions.as_object().unwrap() {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        assert_eq!(extension(&read, name), Some(text.as_str()));
    }
}

#[test]
fn tracing_and_sequences_are_read_where_the_mesh_can_use_them() {
    let parent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    let trace = read(&json!({ "traceparent": parent, "tracestate": "a=5%, b=2" })).trace.unwrap();
    assert_eq!((trace.traceparent.as_str(), trace.tracestate.as_deref()), (parent, Some("a=5%, b=2")));
    for number in [json!(7), json!("007")] {
        assert_eq!(read(&json!({ "sequence": number })).sequence, 7);
    }
    for text in ["0/16B3748", "-1", "+1", "18446744073709551616"] {
        let read = read(&json!({ "sequence": text }));
        assert_eq!((read.sequence, extension(&read, "originalsequence")), (0, Some(text)));
    }
}

#[test]
fn the_partition_key_orders_an_event_that_has_another_subject() {
    let read = read(&json!({ "partitionkey": "T-1", "subject": "trips/17 é", "originalsubject": "another" }));
    assert_eq!((read.key.as_str(), read.correlation_id.to_string()), ("T-1", FLOW.into()));
    assert_eq!(extension(&read, "originalsubject"), Some("trips/17 é"));
}

#[test]
fn a_key_outside_the_grammar_keeps_its_order_and_its_flow() {
    for (name, key) in [("subject", "my file.jpg"), ("partitionkey", "Bücher 100%"), ("subject", &"k".repeat(129))] {
        let [first, second] = ["1", "2"].map(|id| read_in_bucket(&json!({ "id": id, name: key }), bucket(key)));
        assert_eq!((&first.key, first.correlation_id), (&second.key, ids::flow(key)));
        assert_eq!(extension(&first, &format!("original{name}")), Some(key));
    }
}

#[test]
fn an_event_without_a_key_is_its_own_flow_in_any_bucket() {
    for bucket in 0..BUCKETS {
        let read = read_in_bucket(&json!({ "subject": null }), bucket);
        assert!(read.key.starts_with(ID) && read.correlation_id.to_string() == ID, "{read:?}");
    }
    assert_eq!(read_in_bucket(&json!({ "subject": NIL }), bucket(NIL)).correlation_id.to_string(), ID);
}

#[test]
fn an_event_without_data_has_no_fields_unless_they_are_elsewhere() {
    for (more, data) in [(json!({ "data": null }), "{}"), (json!({ "data": null, "dataref": "/1" }), "")] {
        for raw in in_every_mode(&more) {
            assert_eq!(*raw.data(), *data.as_bytes(), "{raw:?}");
            assert_eq!(raw.normalized(stored_at()).body, data.as_bytes());
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(38), ..ProptestConfig::default() })]

    #[test]
    fn any_text_in_any_attribute_is_read_and_normalizing_twice_changes_nothing(
        name in select(vec![
            "id", "source", "subject", "partitionkey", "sequence", "correlationid", "causationid", "occurrenceid",
            "dataschema", "emitter", "tracestate", "originalid", "other",
        ]),
        text in "[a-f%\"é/][0-9a-f%\" é\\\\]{0,12}",
    ) {
        let key = if name == "subject" || name == "partitionkey" { &text } else { "T-1" };
        let [encoded, literal, structured] = in_every_mode(&json!({ name: text }));
        for raw in [encoded, structured] {
            let raw = RawMessage { subject: format!("evt.trips.trip_requested.v1.{}", bucket(key)), ..raw };
            let read = peek_stored(&raw, stored_at());
            prop_assert!(read.is_ok(), "{:?}", read);
            prop_assert_eq!(peek(&raw.normalized(stored_at())), read);
        }
        let normal = literal.normalized(stored_at());
        prop_assert_eq!(normal.clone().normalized(stored_at()), normal);
    }
}

#[test]
fn errors_name_the_unreadable_attribute() {
    let batch = [("content-type", "application/cloudevents-batch+json")];
    let of_the_mesh = |name: &str, value: Value| event(&json!({ "source": "urn:mesh:trips", name: value }));
    for (raw, expected) in [
        (message(&batch, &format!("[{}]", event(&json!({})))), "no batch"),
        (message(&STRUCTURED, r#"{"trip":"T-1"}"#), "with `specversion`"),
        (message(&STRUCTURED, &event(&json!({})).replacen('{', r#"{"id":"other","#, 1)), "duplicate field \"id\""),
        (message(&STRUCTURED, &event(&json!({ "id": "" }))), "ce-id is missing"),
        (message(&STRUCTURED, &event(&json!({ "id": "a\nb" }))), "ce-id has a value with a control character"),
        (message(&STRUCTURED, &of_the_mesh("subject", Value::Null)), "ce-partitionkey is missing"),
        (message(&STRUCTURED, &of_the_mesh("partitionkey", json!("T-2"))), "ce-partitionkey contradicts"),
        (message(&STRUCTURED, &event(&json!({ "time": "yesterday" }))), "ce-time is \"yesterday\""),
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
