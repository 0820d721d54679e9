//! Tests the plans of `meshctl streams`.

use std::path::Path;

use project::catalogue::Catalogue;
use project::permissions::filters;
use sagamesh_contracts::catalogue::ServiceEntry;
use serde_json::{Value, json};

use crate::*;

fn declared() -> Declaration {
    Declaration::load(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../nats")).unwrap()
}

fn shop_services() -> Vec<ServiceEntry> {
    Catalogue::read(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../events")).unwrap().services
}

fn config(value: &Value) -> Config {
    value.as_object().unwrap().clone()
}

/// The declaration as a server reports it: with its metadata, explicit defaults, and filters in another order.
fn as_reported() -> Live {
    let declaration = declared();
    let notes = json!({ "_nats.level": "5", "_nats.req.level": "2", "_nats.ver": "2.15.1" });
    let mut stream = declaration.stream;
    stream.insert("metadata".into(), notes.clone());
    for (field, value) in [("sealed", json!(false)), ("consumer_limits", json!({})), ("mirror_direct", json!(false))] {
        stream.insert(field.into(), value);
    }
    let mut consumers = declaration.consumers;
    for consumer in consumers.values_mut() {
        consumer["metadata"].as_object_mut().unwrap().extend(config(&notes));
        consumer["filter_subjects"].as_array_mut().unwrap().reverse();
    }
    let mut buckets = declaration.buckets;
    for bucket in buckets.values_mut() {
        bucket.insert("metadata".into(), notes.clone());
        bucket.insert("consumer_limits".into(), json!({}));
    }
    Live { stream: Some(stream), side_streams: declaration.side_streams, consumers, buckets }
}

fn verdict(kind: AssetKind, field: &str, live: &Value, declared: &Value) -> &'static str {
    match rules::judge(kind, field, live, declared) {
        Verdict::Safe => "safe",
        Verdict::Note { .. } => "note",
        Verdict::Refused { .. } => "refused",
    }
}

#[test]
fn the_event_stream_has_the_required_settings() {
    const DAY: u64 = 24 * 60 * 60 * 1_000_000_000;
    let stream = declared().stream;
    let expected = json!({
        "name": "EVT", "subjects": ["evt.>"], "storage": "file", "retention": "limits", "discard": "new",
        "max_age": 14 * DAY, "duplicate_window": 120_000_000_000_u64, "allow_atomic": true, "deny_purge": true,
        "num_replicas": 1,
    });
    for (field, value) in expected.as_object().unwrap() {
        assert_eq!(stream.get(field), Some(value), "{field}");
    }
}

/// The stream of operational events discards old messages after a week or at a small size, and holds no domain events.
#[test]
fn operational_events_have_their_own_stream() {
    const DAY: u64 = 24 * 60 * 60 * 1_000_000_000;
    let declaration = declared();
    let ops = &declaration.side_streams["OPS"];
    let expected = json!({
        "subjects": ["mesh.ops.*.events"], "storage": "file", "retention": "limits", "discard": "old", "max_age": 7 * DAY,
    });
    for (field, value) in expected.as_object().unwrap() {
        assert_eq!(ops.get(field), Some(value), "{field}");
    }
    assert!(ops["max_bytes"].as_u64().unwrap() <= 100 * 1024 * 1024);
    // Every service may publish to a subject that this stream stores.
    for entry in shop_services() {
        let users = project::permissions::users(std::slice::from_ref(&entry), "EVT", &[]).users;
        assert!(users[0].permissions.publish.allow.contains(&format!("mesh.ops.{}.events", entry.service)));
    }
}

#[test]
fn each_consumers_filters_match_its_catalogue_entry() {
    let consumers = declared().consumers;
    let services = shop_services();
    let reacting: Vec<_> = services.iter().filter(|entry| !entry.reactions.is_empty()).collect();
    assert_eq!(consumers.len(), reacting.len());
    for entry in reacting {
        let consumer = &consumers[&entry.service];
        assert_eq!(consumer["filter_subjects"], json!(filters(entry)), "{}", entry.service);
        let fixed = ["ack_policy", "ack_wait", "max_deliver", "max_ack_pending"];
        let settings = json!(fixed.map(|field| &consumer[field]));
        assert_eq!(settings, json!(["explicit", 30_000_000_000_u64, -1, 1_000]), "{}", entry.service);
    }
}

#[test]
fn server_defaults_and_metadata_are_not_drift() {
    let plan = Plan::new(&declared(), &as_reported());
    assert!(plan.is_empty(), "{plan}");
}

#[test]
fn an_empty_server_gets_everything() {
    let plan = Plan::new(&declared(), &Live::default());
    let expected = "\
stream EVT: create
stream OPS: create
bucket dead_notifications: create
bucket inbox_notifications: create
bucket recipients_notifications: create
consumer inventory: create
consumer notifications: create
consumer orders: create
consumer payments: create
";
    assert_eq!(plan.to_string(), expected);
    assert!(plan.changes_anything() && plan.refused().next().is_none());
}

#[test]
fn drift_is_reported_field_by_field() {
    let mut live = as_reported();
    live.stream.as_mut().unwrap().insert("discard".into(), json!("old"));
    let payments = live.consumers.get_mut("payments").unwrap();
    payments.insert("max_ack_pending".into(), json!(64));
    payments.insert("headers_only".into(), json!(true));
    live.consumers.insert("reports".into(), config(&json!({ "durable_name": "reports" })));
    let plan = Plan::new(&declared(), &live);
    let expected = "\
stream EVT: update
  discard: \"old\" -> \"new\"
    refused: a full stream would delete events instead of refusing new ones, or the other way round
stream OPS: as declared
bucket dead_notifications: as declared
bucket inbox_notifications: as declared
bucket recipients_notifications: as declared
consumer inventory: as declared
consumer notifications: as declared
consumer orders: as declared
consumer payments: update
  headers_only: true -> null
  max_ack_pending: 64 -> 1000
consumer reports: not declared; left alone
";
    assert_eq!(plan.to_string(), expected);
    assert_eq!(plan.refused().count(), 1);
}

#[test]
fn an_undeclared_consumer_is_drift_but_is_left_alone() {
    let mut live = as_reported();
    live.consumers.insert("reports".into(), config(&json!({ "durable_name": "reports" })));
    let plan = Plan::new(&declared(), &live);
    assert!(!plan.is_empty() && !plan.changes_anything());
    assert_eq!(plan.unknown_consumers, ["reports"]);
}

/// The declaration suits a single server. Applying it must not reduce a cluster's three replicas to one.
#[test]
fn extra_replicas_are_kept_and_are_not_drift() {
    let mut live = as_reported();
    let stored = live.stream.iter_mut().chain(live.side_streams.values_mut()).chain(live.buckets.values_mut());
    stored.for_each(|config| drop(config.insert("num_replicas".into(), json!(3))));
    let kept = copies::kept(&declared(), &live);
    let plan = Plan::new(&kept, &live);
    assert!(plan.is_empty(), "{plan}");

    // An update of one field sends all the others too.
    live.stream.as_mut().unwrap().insert("description".into(), json!("other"));
    let kept = copies::kept(&declared(), &live);
    let plan = Plan::new(&kept, &live);
    let fields: Vec<&str> = plan.assets[0].changes.iter().map(|change| change.field.as_str()).collect();
    assert_eq!((fields, &kept.stream["num_replicas"]), (vec!["description"], &json!(3)));
}

/// Upgrading the charts at a second site must not turn its mirror into a second writable stream.
#[test]
fn a_mirror_stays_a_mirror_until_an_operator_promotes_it() {
    let mut live = as_reported();
    let copy = live.stream.as_mut().unwrap();
    for field in ["subjects", "allow_atomic", "duplicate_window"] {
        copy.remove(field);
    }
    copy.insert("mirror".into(), json!({ "name": "EVT", "external": { "api": "$JS.one.API", "deliver": "" } }));
    let plan = Plan::new(&declared(), &live);
    let refused: Vec<&str> = plan.refused().map(|(_, change)| change.field.as_str()).collect();
    assert_eq!(refused, ["mirror"], "{plan}");

    // As after `nats stream edit EVT --no-mirror --subjects 'evt.>'`.
    let stream = live.stream.as_mut().unwrap();
    stream.remove("mirror");
    stream.insert("subjects".into(), json!(["evt.>"]));
    let plan = Plan::new(&declared(), &live);
    assert!(plan.changes_anything() && plan.refused().next().is_none(), "{plan}");
}

#[test]
fn replicas_are_added_when_more_are_declared() {
    let mut declaration = declared();
    let asked = |declaration: &Declaration, live: &Live| copies::kept(declaration, live).stream["num_replicas"].clone();
    assert_eq!(asked(&declaration, &Live::default()), 1);
    declaration.stream.insert("num_replicas".into(), json!(3));
    assert_eq!(asked(&declaration, &as_reported()), 3);
    declaration.stream.remove("num_replicas");
    assert!(
        !copies::kept(&declaration, &as_reported()).stream.contains_key("num_replicas"),
        "an omitted count means one replica"
    );
}

#[test]
fn one_filter_and_a_list_of_one_are_the_same() {
    let mut declaration = declared();
    let mut live = as_reported();
    let filter = json!("evt.orders.order_created.v1.*");
    declaration.consumers.get_mut("payments").unwrap().insert("filter_subjects".into(), json!([filter]));
    let reported = live.consumers.get_mut("payments").unwrap();
    reported.remove("filter_subjects");
    reported.insert("filter_subject".into(), filter);
    let plan = Plan::new(&declaration, &live);
    assert!(plan.is_empty(), "{plan}");
}

#[test]
fn a_stream_change_that_loses_events_is_refused() {
    let stream = |field: &str, live: Value, declared: Value| verdict(AssetKind::Stream, field, &live, &declared);
    assert_eq!(stream("subjects", json!(["evt.>", "old.>"]), json!(["evt.>"])), "refused");
    assert_eq!(stream("subjects", json!(["evt.>"]), json!(["evt.>", "new.>"])), "safe");
    assert_eq!(stream("retention", json!("limits"), json!("interest")), "refused");
    assert_eq!(stream("storage", json!("file"), json!("memory")), "refused");
    assert_eq!(stream("discard", json!("new"), json!("old")), "refused");
    assert_eq!(stream("max_age", json!(14), json!(7)), "refused");
    assert_eq!(stream("max_age", json!(7), json!(14)), "safe");
    assert_eq!(stream("max_age", json!(14), json!(0)), "note");
    assert_eq!(stream("max_bytes", json!(-1), json!(1_000)), "refused");
    assert_eq!(stream("max_bytes", json!(1_000), json!(-1)), "refused");
    assert_eq!(stream("max_msgs_per_subject", json!(-1), json!(1)), "refused");
    assert_eq!(stream("deny_purge", json!(true), json!(false)), "refused");
    assert_eq!(stream("deny_purge", json!(false), json!(true)), "safe");
    assert_eq!(stream("allow_msg_ttl", Value::Null, json!(true)), "refused");
    assert_eq!(stream("num_replicas", json!(1), json!(3)), "safe");
    assert_eq!(stream("duplicate_window", json!(1), json!(2)), "safe");
}

#[test]
fn a_consumer_change_that_loses_a_position_is_refused_and_one_that_skips_events_is_noted() {
    let consumer = |field: &str, live: Value, declared: Value| verdict(AssetKind::Consumer, field, &live, &declared);
    assert_eq!(consumer("deliver_policy", json!("all"), json!("new")), "refused");
    assert_eq!(consumer("ack_policy", json!("explicit"), json!("none")), "refused");
    assert_eq!(consumer("filter_subjects", json!(["a"]), json!(["a", "b"])), "note");
    assert_eq!(consumer("filter_subjects", json!(["a", "b"]), json!(["a"])), "note");
    assert_eq!(consumer("max_deliver", json!(5), json!(-1)), "safe");
    assert_eq!(consumer("ack_wait", json!(1), json!(2)), "safe");
}

#[test]
fn a_buckets_max_age_may_grow_but_not_shrink() {
    let shorter = json!(1);
    let longer = json!(2);
    assert_eq!(verdict(AssetKind::Bucket, "max_age", &longer, &shorter), "refused");
    assert_eq!(verdict(AssetKind::Bucket, "max_age", &Value::Null, &shorter), "refused");
    assert_eq!(verdict(AssetKind::Bucket, "max_age", &shorter, &longer), "safe");
    assert_eq!(verdict(AssetKind::Bucket, "allow_msg_ttl", &json!(false), &json!(true)), "safe");
    assert_eq!(verdict(AssetKind::Bucket, "discard", &json!("new"), &json!("old")), "refused");
    assert_eq!(verdict(AssetKind::Bucket, "storage", &json!("file"), &json!("memory")), "refused");
}

#[test]
fn inbox_entries_outlive_the_streams_events() {
    let declaration = declared();
    let age = |config: &Config| config.get("max_age").and_then(Value::as_u64).unwrap_or_default();
    for (name, bucket) in &declaration.buckets {
        match name.split('_').next() {
            Some("inbox") => assert!(age(bucket) >= 2 * age(&declaration.stream), "{name}"),
            Some("dead") => assert_eq!(age(bucket), 0, "{name}: nothing is dropped"),
            _ => {}
        }
        assert_eq!(bucket.get("discard"), Some(&json!("new")), "{name}: a full bucket refuses instead of forgetting");
    }
}
