//! Tests how declared subscribers are merged and retired.

use std::collections::BTreeMap;

use super::*;

/// A consumer with these filters, and with a subscriber for each name and event.
fn consumer(filters: &[&str], subscribers: &[(&str, &str)]) -> Config {
    let mut config = Config::from_iter([("filter_subjects".to_owned(), json!(filters))]);
    for (name, event) in subscribers {
        insert(&mut config, name, &DeclaredSubscriber { event: (*event).to_owned(), majors: vec![1], since: None });
    }
    config
}

fn entry(reactions: &Value) -> ServiceEntry {
    serde_json::from_value(json!({ "service": "ledger", "facts": [], "reactions": reactions })).unwrap()
}

fn ledger(file: Config, live: Config) -> (Declaration, Live) {
    let of = |config| BTreeMap::from([("ledger".to_owned(), config)]);
    let declaration = Declaration {
        stream: Config::new(),
        side_streams: BTreeMap::new(),
        consumers: of(file),
        buckets: BTreeMap::new(),
        users: Vec::new(),
    };
    (declaration, Live { consumers: of(live), ..Live::default() })
}

#[test]
fn the_catalogue_replaces_a_files_entries_unless_the_service_has_no_runtime() {
    let entry = entry(&json!([{ "subscriber": "book", "on": "a.b", "majors": [3], "lifts": [2, 1], "emits": [] }]));
    let mut config = consumer(&[], &[("pasted", "a.c")]);
    derive(&mut config, Some(&entry));
    assert_eq!(config["metadata"], json!({ "mesh.subscriber.book": r#"{"event":"a.b","majors":[1,2,3]}"# }));
    config["metadata"]["mesh.control"] = json!("none");
    derive(&mut config, Some(&entry));
    assert_eq!(config["metadata"], json!({ "mesh.control": "none" }));
}

#[test]
fn a_kept_subscriber_gets_its_filter_without_an_overlap() {
    let cases: [(&[&str], &[&str], usize); 4] = [
        (&["evt.a.c.v1.*"], &["evt.a.c.v1.*", "evt.a.b.v1.*"], 1),
        (&["evt.a.b.v1.7"], &["evt.a.b.v1.*"], 1),
        (&["evt.a.>"], &["evt.a.>"], 0),
        (&[], &[], 0),
    ];
    for (of_file, expected, reported) in cases {
        let (declaration, live) = ledger(consumer(of_file, &[]), consumer(&["evt.a.b.v1.*"], &[("book", "a.b")]));
        assert_eq!(kept(&declaration, &live).len(), reported, "{of_file:?}");
        assert_eq!(merged(declaration, &live).consumers["ledger"], consumer(expected, &[("book", "a.b")]));
    }
}

#[test]
fn only_a_subscriber_that_an_earlier_release_delivered_to_is_adopted() {
    let adopted = |live: Config, installed: &[ServiceEntry]| {
        let file = consumer(&[], &[("book", "a.b"), ("count", "a.b"), ("mail", "a.c")]);
        let (declaration, live) = ledger(file, live);
        let added = added(&declaration, &live).into_iter();
        added.filter(|added| added.is_adopted(&live, installed)).map(|added| added.name).collect::<Vec<_>>()
    };
    let installed = [entry(&json!([{ "subscriber": "book", "on": "a.b", "majors": [1], "emits": [] }]))];
    assert_eq!(adopted(consumer(&["evt.a.b.v1.*"], &[]), &installed), ["book"]);
    assert_eq!(adopted(consumer(&["evt.a.b.v1.*"], &[]), &[]), ["book", "count"]);
    assert_eq!(adopted(consumer(&["evt.a.b.v1.*"], &[("book", "a.b")]), &[]), [""; 0]);
}

#[test]
fn retiring_removes_only_a_filter_that_nothing_needs_and_never_the_last() {
    let (b, c) = ("evt.a.b.v1.*", "evt.a.c.v1.*");
    let retired = |mut config: Config, file: Option<Config>| (retire(&mut config, "book", file.as_ref()), config);
    let both = consumer(&[b, c], &[("book", "a.b"), ("mail", "a.c")]);
    assert_eq!(retired(both.clone(), None), (vec![b.to_owned()], consumer(&[c], &[("mail", "a.c")])));
    assert_eq!(retired(both, Some(consumer(&[b, c], &[]))).1, consumer(&[b, c], &[("mail", "a.c")]));
    let shared = consumer(&[b, c], &[("book", "a.b"), ("count", "a.b")]);
    assert_eq!(retired(shared, None).1, consumer(&[b, c], &[("count", "a.b")]));
    let (removed, last) = retired(consumer(&[b], &[("book", "a.b")]), None);
    assert_eq!((removed.len(), Value::from(last)), (0, json!({ "filter_subjects": [b], "metadata": {} })));
}
