//! Tests how declared subscribers are merged and retired.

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
        (&["evt.a.c.v1.*"], &["evt.a.c.v1.*", "evt.a.b.*.*"], 1),
        (&["evt.a.b.v1.7"], &["evt.a.b.*.*"], 1),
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
    let b = "evt.a.b.v1.*";
    let c = "evt.a.c.v1.*";
    let retired = |mut config: Config, file: Option<Config>| (retire(&mut config, "book", file.as_ref()), config);
    let both = consumer(&[b, c], &[("book", "a.b"), ("mail", "a.c")]);
    assert_eq!(retired(both.clone(), None), (vec![b.to_owned()], consumer(&[c], &[("mail", "a.c")])));
    assert_eq!(retired(both, Some(consumer(&[b, c], &[]))).1, consumer(&[b, c], &[("mail", "a.c")]));
    let shared = consumer(&[b, c], &[("book", "a.b"), ("count", "a.b")]);
    assert_eq!(retired(shared, None).1, consumer(&[b, c], &[("count", "a.b")]));
    let (removed, last) = retired(consumer(&[b], &[("book", "a.b")]), None);
    assert_eq!((removed.len(), Value::from(last)), (0, json!({ "filter_subjects": [b], "metadata": {} })));
}

#[test]
fn a_subscriber_is_awaited_until_the_files_lack_it_or_it_is_retired() {
    let both = [("book", "a.b"), ("mail", "a.c")];
    let mut live = consumer(&[], &both);
    live["metadata"]["mesh.awaited.mail"] = json!("2030-01-01T00:00:00.000Z");
    for (of_file, is_awaited) in [(&both[..], true), (&both[..1], false)] {
        let (declaration, live) = ledger(consumer(&[], of_file), live.clone());
        assert_eq!(awaited_until(&merged(declaration, &live).consumers["ledger"], "mail").is_some(), is_awaited);
    }
    for (before, is_new) in [(consumer(&[], &both), true), (live.clone(), false)] {
        let (declaration, before) = ledger(live.clone(), before);
        assert_eq!(begins_to_await(&declaration, &before), is_new);
    }
    retire(&mut live, "mail", None);
    assert_eq!(live, consumer(&[], &both[..1]));
}

#[test]
fn a_move_is_unsafe_and_so_is_a_rename_that_is_not_listed_as_a_replacement() {
    let count = |subscribers: &[(&str, &str)], replaced: &str| {
        let mut file = consumer(&[], subscribers);
        file["metadata"]["mesh.replaced"] = json!(replaced);
        let (declaration, live) = ledger(file, consumer(&[], &[("book", "a.b"), ("count", "a.b")]));
        unsafe_edits(&declaration, &live, &Installed::default()).len()
    };
    assert_eq!(count(&[("count", "a.b"), ("reserve", "a.b")], ""), 1);
    assert_eq!(count(&[("count", "a.b"), ("reserve", "a.b")], "mail, book"), 0);
    assert_eq!(count(&[("count", "a.b"), ("book", "a.c")], "book"), 1);
    assert_eq!(count(&[("count", "a.b"), ("reserve", "a.c")], ""), 0);
    assert_eq!(count(&[("count", "a.b"), ("book", "a.b"), ("mail", "a.b")], ""), 0);
}
