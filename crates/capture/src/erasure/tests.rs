use fastrand::Rng;
use percent_encoding::{CONTROLS, utf8_percent_encode};
use serde_json::json;
use unicode_normalization::UnicodeNormalization;

use super::*;
use crate::personal::Needle;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Erased,
    Listed,
    Unseen,
}
use Fate::{Erased, Listed, Unseen};

fn asking(value: &str) -> Request {
    Request { query: Query { value: Some(value.to_owned()), ..Query::default() }, order: None, cursor: None }
}

fn order(force: bool) -> Order {
    Order { id: Uuid::nil(), who: String::new(), reason: String::new(), force, head: 0..0 }
}

fn event(text: &[u8]) -> Record<'_> {
    Record { flow: Some(Uuid::max()), text, ..Record::default() }
}

fn fate(value: &str, text: &[u8]) -> Fate {
    let request = asking(value);
    let mut search = Search::new(&request).unwrap();
    match search.selects("EVT", &event(text)) {
        true => Erased,
        false if search.sightings.similar.is_empty() => Unseen,
        false => Listed,
    }
}

#[test]
fn only_a_whole_equal_value_is_erased_and_what_resembles_it_is_listed() {
    const ID: &str = "01998F10-77A2-7D35-8B44-0E5C1A2F9B08";
    for (value, text, expected) in [
        ("ann@x.org", r#"{"to":"Ann@X.org"}"#, Erased),
        ("ann@x.org", r#"{"ann@x.org":1}"#, Erased),
        ("ann@x.org", "no mailbox ann@x.org. Try later", Erased),
        ("ann@x.org", "Ann <ann@x.org>", Erased),
        ("ann@x.org", "member:ann@x.org", Erased),
        ("ann@x.org", r#"{"broken": "ann@x.org"#, Erased),
        ("ann@x.org", "?to=ann%40x.org&cc=", Listed),
        ("ann@x.org", "joann@x.org jo.ann@x.org jo+ann@x.org o'ann@x.org jo=ann@x.org member-ann@x.org", Listed),
        ("ann@x.org", "ann@x.org.uk ann@x.org-mail.com jo%20ann@x.org", Listed),
        ("ann@x.org", "o&#39;ann@x.org", Listed),
        ("ann@x.org", "bob@x.org", Unseen),
        ("customer-12", "key\0customer-12\0{}", Erased),
        ("customer-12", r#"["customer-123","customer-12_3","customer-12.3","old-customer-12"]"#, Listed),
        ("1234567", r#"{"customer":1234567}"#, Erased),
        ("1234567", r#"[-1234567,1234567.5,"12345678"]"#, Listed),
        ("Street", r#"{"street":"Main"}"#, Listed),
        ("Ann Lee", r#"{"body":"{\"name\":\"ANN LEE\"}"}"#, Erased),
        ("Ann Lee", r#"["Mary Ann Lee","Ann Lee-Smith","Ann+Lee","Ann\u00a0Lee","Ａｎｎ Ｌｅｅ"]"#, Listed),
        ("Jürgen Möller", r#""Ju\u0308rgen M\u00f6ller""#, Erased),
        ("Jürgen Möller", "J%C3%BCrgen%20M%C3%B6ller", Erased),
        ("Jürgen Möller", "Jurgen Moller", Listed),
        ("Jürgen Möller", "J&uuml;rgen M&ouml;ller", Listed),
        ("Jürgen Möller", "J&amp;uuml;rgen M&#246;ller", Listed),
        ("Jürgen O'Neil", r#"error: "\nJ\u00fcrgen O''Neil""#, Listed),
        ("Sean O'Neil", "Seán O’Neil", Listed),
        ("Lukasz Wrobel", "Łukasz Wróbel", Listed),
        ("Søren Holm", "S&oslash;ren Holm", Listed),
        ("Søren Holm", "Soren Holm", Listed),
        ("Hans Weiß", "Hans Weiss", Listed),
        ("Ali Sakin", "Ali Sakın", Listed),
        ("+49 30 123456", "tel:+49-30-123456", Listed),
        ("Οδυσσευς", "ΟΔΥΣΣΕΥΣ", Erased),
        ("Иванов", "Иванова", Listed),
        ("कमल", "कोमल", Listed),
        ("山田太郎", "小山田太郎", Listed),
        (ID, r#""01998f1077a27d358b440e5c1a2f9b08""#, Erased),
        (ID, "no account 01998f10-77a2-7d35-8b44-0e5c1a2f9b08", Erased),
        (ID, "01998f10-77a2-7d35-8b44-0e5c1a2f9b08_2", Listed),
    ] {
        assert_eq!(fate(value, text.as_bytes()), expected, "{value} in {text}");
    }
}

/// Syllables of each script, in lower case and composed, so that two different sequences of them are two different names. Many
/// differ only in a mark.
const SCRIPTS: [&[&str]; 7] = [
    &["an", "án", "ån", "lo", "ło", "lø", "ss", "ß", "ki", "kı", "nguyê", "nguyễ"],
    &["ан", "ии", "ий", "ле", "лё", "ов", "ова", "ї", "і"],
    &["νι", "νί", "κο", "κό", "μα", "ϊ", "ι"],
    &["حسن", "حَسَن", "حُسْن", "عل", "ي", "أ", "ا", "آ"],
    &["क", "को", "कि", "म", "मा", "ल", "ला", "कं"],
    &["สม", "ชา", "ช่า", "ช้า", "ย", "ศร", "ศรี"],
    &["山", "田", "小", "太郎", "か", "が", "ハ", "パ", "김", "기"],
];

fn word(random: &mut Rng, script: &[&str]) -> String {
    (0..random.usize(1..3)).map(|_| script[random.usize(..script.len())]).collect()
}

/// A person's name, id or address, and those of others who have all of it or nearly all.
fn people(random: &mut Rng) -> (String, Vec<String>) {
    let script = SCRIPTS[random.usize(..SCRIPTS.len())];
    let (joints, end): (&[&str], _) = match random.u8(..3) {
        0 => (&["", " ", "-", "'", ", ", "・"], ""),
        1 => (&["", "_", ".", "-", ":", "/"], "42"),
        _ => (&["", "+", "'", ".", "_", "-"], "@mail.example"),
    };
    let joint = |random: &mut Rng| joints[random.usize(..joints.len())];
    let first = word(random, script);
    let between = joint(random);
    let last = word(random, script);
    let person = format!("{first}{between}{last}{end}");
    let mut others = Vec::new();
    for _ in 0..2 {
        let more = word(random, script);
        let joint = joint(random);
        others.extend([
            format!("{more}{joint}{person}"),
            format!("{person}{joint}{more}"),
            format!("{more}{between}{last}{end}"),
            format!("{first}{joint}{last}{end}"),
        ]);
    }
    others.retain(|other| *other != person);
    (person, others)
}

/// The ways in which a store holds a whole value: in a key, a header, a body, a body in ASCII, and a recorded request.
fn stored(value: &str) -> [String; 5] {
    let header = utf8_percent_encode(value, const { &CONTROLS.add(b' ') }).to_string();
    let ascii: String = value.encode_utf16().map(|unit| format!("\\u{unit:04x}")).collect();
    let body = json!({ "n": 1, "who": [value] }).to_string();
    let request = json!({ "body": body }).to_string();
    [format!("a\u{1}{value}\u{1}"), json!([["ce-ctxuser", header]]).to_string(), body, format!("\"{ascii}\""), request]
}

#[test]
fn erasing_one_value_never_takes_a_flow_that_holds_only_a_different_one() {
    let mut random = Rng::with_seed(7);
    for _ in 0..150 {
        let (person, others) = people(&mut random);
        if Needle::new(&person).is_err() {
            continue;
        }
        // The capitals of these two letters stand for other letters too.
        let upper = if person.contains(['ß', 'ı']) { person.clone() } else { person.to_uppercase() };
        for text in [person.clone(), person.nfd().collect(), upper].iter().flat_map(|same| stored(same)) {
            assert_eq!(fate(&person, text.as_bytes()), Erased, "{person} in {text}");
        }
        for other in others {
            let in_error = format!("cannot reach {other}. Try later");
            for text in stored(&other).into_iter().chain([in_error]) {
                let fate = fate(&person, text.as_bytes());
                assert!(fate == Listed || fate == Unseen && !other.contains(&person), "{person} in {text}: {fate:?}");
            }
        }
    }
}

#[test]
fn a_field_is_found_among_any_bytes() {
    let mut random = Rng::with_seed(43);
    for _ in 0..500 {
        let value: String = (0..random.usize(6..20)).map(|_| random.alphabetic()).collect();
        let mut noise = || Vec::from_iter((0..random.usize(..40)).map(|_| random.u8(..)));
        let before = noise();
        let after = noise();
        assert_eq!(fate(&value, &[&before, value.as_bytes(), &after].join(&0)), Erased, "{value}");
        assert_eq!(fate(&value, &[&before, format!(" {value}7 ").as_bytes(), &after].concat()), Listed, "{value}");
    }
}

#[test]
fn a_value_that_would_match_by_chance_or_never_is_refused() {
    for value in ["", "  1234  ", "++++++", "ann@x.org\nbob@x.org", &"x".repeat(1_025)] {
        assert!(Needle::new(value).is_err(), "{value:?}");
    }
}

#[test]
fn a_similar_text_is_shown_in_its_context_and_erased_only_when_it_is_chosen() {
    let request = asking("Ann Lee");
    let mut plan = Plan::default();
    let note = br#"{"note":"Leave it at the door, or else with Ann Lee"}"#;
    let mut search = Search::new(&request).unwrap();
    assert!(!search.selects("EVT", &event(note)));
    let (id, similar) = search.sightings.similar.pop_first().unwrap();
    assert_eq!(similar.text, "… the door, or else with Ann Lee");

    plan.also.insert(id);
    let mut search = Search::within(&request, plan.scope()).unwrap();
    assert!(search.selects("EVT", &event(note)) && !search.selects("EVT", &event(b"Mary Ann Lee")));
}

#[test]
fn a_value_is_erased_only_in_the_named_fields_and_listed_in_the_others() {
    let request = asking("100250");
    let events: [&[u8]; 5] = [
        b"100250\0{\"order_id\":100250,\"customer_id\":7}",
        br#"{"order_id":7,"customer_id":100250}"#,
        br#"{"mesh.body":"{\"customer_id\":\"100250\"}"}"#,
        br#"{"order":{"lines":[{"sku":1},100250]},"customer":{"id":100250}}"#,
        b"100250\0{}",
    ];
    let search = |fields: &[&str]| {
        let plan = Plan { fields: fields.iter().map(ToString::to_string).collect(), ..Plan::default() };
        let mut search = Search::within(&request, plan.scope()).unwrap();
        let selected = events.map(|text| search.selects("EVT", &event(text)));
        let is_key_selected = search.selects("key_version", &Record { text: b"100250", ..Record::default() });
        (selected, is_key_selected, search.sightings)
    };
    let fields = json!(search(&[]).2.all_fields());
    assert_eq!(
        fields,
        json!(["customer.id", "customer_id", "mesh.headers", "mesh.key_version", "order.lines", "order_id"])
    );

    let (selected, is_key_selected, seen) = search(&["customer_id", "customer.id"]);
    assert_eq!((selected, is_key_selected), ([false, true, true, true, false], false));
    let left: BTreeSet<&str> = seen.similar.values().map(|similar| similar.text.as_str()).collect();
    assert_eq!(left, ["mesh.headers: 100250", "mesh.key_version: 100250", "order_id: 100250"].into());
}

#[test]
fn a_saga_state_goes_with_the_flow_of_its_last_step_and_an_equal_key_alone_is_only_listed() {
    let [order, user] = [1, 2].map(|kind| Uuid::from_u128(envelope::ids::flow("R-1").as_u128() ^ kind));
    let other = Uuid::from_u128(7);
    let fate = |query: &Query, name: &str, last_flow| {
        let request = Request { query: query.clone(), order: None, cursor: None };
        let mut search = Search::new(&request).unwrap();
        let is_selected = search.selects_state("saga_state", name, last_flow, Record::default());
        let Sightings { similar, undecided, .. } = search.sightings;
        (is_selected, similar.len(), undecided.len(), search.found.flows.first().copied())
    };
    let by_id = Query { flows: [order].into(), ..Query::default() };
    assert_eq!(fate(&by_id, "order R-1", Some(order)), (true, 0, 0, None));
    assert_eq!(fate(&by_id, "signup R-1", Some(user)), (false, 0, 0, None));
    assert_eq!(fate(&by_id, "stock pen", Some(order)), (false, 0, 0, None));
    assert_eq!(fate(&by_id, "loyalty R-1", Some(other)), (false, 1, 0, None));
    assert_eq!(fate(&by_id, "order R-1", None), (false, 1, 1, None));

    let by_key = Query { flows: [envelope::ids::flow("R-1")].into(), events: [state_id("R-1")].into(), value: None };
    assert_eq!(fate(&by_key, "order R-1", Some(order)), (false, 0, 0, Some(order)), "the next search has its flow");
    assert_eq!(fate(&by_key, "order R-1", None), (true, 0, 0, None));
    assert_eq!(fate(&by_key, "loyalty R-1", Some(other)), (false, 1, 1, None));
}

#[test]
fn an_order_spares_flows_and_work_that_the_preview_did_not_show() {
    let [shown, new] = [1, 2].map(Uuid::from_u128);
    let selects = |force: Option<bool>, flow, is_open| {
        let query = Query { value: Some("ann@x.org".to_owned()), flows: [shown].into(), ..Query::default() };
        let record = Record { flow: Some(flow), about: Vec::new(), is_open, text: b"ann@x.org" };
        Search::new(&Request { query, order: force.map(order), cursor: None }).unwrap().selects("outbox", &record)
    };
    assert!(selects(None, new, true) && selects(Some(false), shown, false) && selects(Some(true), shown, true));
    assert!(!selects(Some(true), new, false) && !selects(Some(false), shown, true));
}

#[test]
fn the_calls_for_a_long_flow_fit_into_messages_and_select_each_record_once() {
    let mut plan = Plan { query: asking("ann@x.org").query, ..Plan::default() };
    plan.query.events.extend((1..=45_000).map(Uuid::from_u128));
    plan.query.flows.insert(Uuid::from_u128(30_000));
    let mut found = SearchResult::default();
    for call in plan.visits(None) {
        let sent = call.to_json().to_string();
        assert!(sent.len() < 1 << 20);
        let call = Call::read(sent.as_bytes()).unwrap();
        let mut search = Search::within(&call.request, call.scope()).unwrap();
        for id in (1..=46_000).map(Uuid::from_u128) {
            search.selects("call", &Record { about: vec![id], ..Record::default() });
        }
        search.selects("outbox", &Record { flow: Some(Uuid::from_u128(30_000)), ..Record::default() });
        search.selects("operation", &Record { text: b"ann@x.org", ..Record::default() });
        found.add(search.found);
    }
    assert_eq!(json!(found.counts), json!({ "call": 45_000, "outbox": 1, "operation": 1 }));

    let stream_created = "2026-01-01T00:00:00.000Z".parse().unwrap();
    let records = plan.records(&order(false), &Messages { stream_created, types: BTreeMap::new() });
    assert!(records.iter().flat_map(|call| &call.request.query.events).eq(&plan.query.events));
}

#[test]
fn a_request_without_a_step_is_refused() {
    let request = Request { query: asking("ann@x.org").query, order: None, cursor: None };
    assert!(Call::read(json!(request).to_string().as_bytes()).unwrap_err().to_string().contains("upgrade it"));
}
