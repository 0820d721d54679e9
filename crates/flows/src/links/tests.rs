//! Tests the placement of events, from stories with one event a line.

use envelope::{Timestamp, headers};
use sagamesh_contracts::flow::Flow;

use super::*;

const KEYS: [&str; 4] = ["a", "b", "c", "d"];

fn kinds() -> Kinds {
    let flow = Flow { name: "order".into(), entry: "shop.held".into(), terminal: Vec::new(), steps: Vec::new() };
    Kinds::new(&[], &[flow], BTreeSet::new())
}

/// A line is `NUMBER NAME KEY HEADER CAUSE`. `HEADER` is the key of the flow that the event names, as `b<a` after `start_flow`,
/// and the cause 0 is none.
fn event(line: &str) -> Metadata {
    let words: [&str; 5] = Vec::from_iter(line.split(' ')).try_into().unwrap();
    let [number, name, key, header, cause] = words;
    let id = |number: &str| Uuid::from_u128(number.parse().unwrap());
    let mut flows = header.split('<').map(ids::flow);
    Metadata {
        id: id(number),
        source: "urn:mesh:shop".to_owned(),
        emitter: "shop/work@0".to_owned(),
        event_type: format!("shop.{name}.v1").parse().unwrap(),
        time: Timestamp::from_offset(time::OffsetDateTime::UNIX_EPOCH),
        key: key.to_owned(),
        revision: 1,
        correlation_id: flows.next().unwrap(),
        causation_id: Some(id(cause)).filter(|cause| !cause.is_nil()),
        sequence: 0,
        hops: 0,
        trace: None,
        occurrence_id: None,
        extensions: flows.map(|starter| (headers::CE_STARTEDBY.to_owned(), starter.to_string())).collect(),
    }
}

/// The flow's key, followed by `<` and its starter if the event links the two, or by `*` if only its cause is elsewhere.
fn describe(placement: &Placement) -> String {
    let key = |flow: Uuid| KEYS.into_iter().find(|key| ids::flow(key) == flow).unwrap();
    match (&placement.link, placement.cause_flow) {
        (Some(link), _) => format!("{}<{}", key(placement.flow_id), key(link.started_by)),
        (None, Some(_)) => format!("{}*", key(placement.flow_id)),
        (None, None) => key(placement.flow_id).to_owned(),
    }
}

/// Each story has a name, its events and their places.
const STORIES: [(&str, &str, &str); 15] = [
    ("parts stay in their flow", "1 held a a 0, 2 asked p a 1, 3 paid p a 2", "a a a"),
    ("an entry about the flow's own key starts nothing", "1 held a a 0, 2 held a a 1", "a a"),
    (
        "descendants and later requests join a linked flow",
        "1 held a a 0, 2 held b a 1, 3 asked p a 2, 4 paid p a 3, 5 paid b b 0, 6 asked q a 1",
        "a b<a b b b a",
    ),
    ("a chain", "1 held a a 0, 2 held b a 1, 3 held c a 2, 4 asked p a 3, 5 paid b a 4", "a b<a c<b c b*"),
    ("a deadline beside the entry", "1 held a a 0, 2 held b a 1, 3 expired b a 1, 4 asked p a 3", "a b<a b* b"),
    ("a webhook that continues the first flow", "1 held a a 0, 2 held b a 1, 3 paid b a 0", "a b<a b"),
    ("a cause that was not read", "2 held b a 1, 9 expired b a 8, 10 asked p a 9", "b<a b* b"),
    ("a link that was not read", "9 expired b a 8", "a"),
    ("a copy links once", "1 held a a 0, 2 held b a 1, 2 held b a 1", "a b<a b*"),
    ("another flow's event about the key stays there", "1 held a a 0, 2 held b a 1, 3 paid b c 0", "a b<a c"),
    ("a key is started twice", "1 held b a 0, 2 held b c 0, 3 paid b c 0", "b<a b<c b"),
    ("a cycle returns", "1 held a a 0, 2 held b a 1, 3 held c a 2, 4 held b a 3, 5 held a a 4", "a b<a c<b b* a*"),
    (
        "start_flow needs no entry role, and an answer returns",
        "1 held a a 0, 2 opened b b<a 1, 3 paid b b 2, 4 done a b 3, 5 asked p b 4",
        "a b<a b a* a",
    ),
    ("start_flow in a linked flow", "1 held a a 0, 2 held b a 1, 3 held c c<a 2, 4 done b c 3", "a b<a c<b b*"),
    ("an entry in a started flow", "1 held a a 0, 2 held b b<a 1, 3 held c b 2, 4 asked p b 3", "a b<a c<b c"),
];

#[test]
fn each_event_is_placed_by_its_key_its_cause_and_its_header() {
    for (name, story, expected) in STORIES {
        let mut links = Links::default();
        let places = story.split(", ").map(|line| describe(&links.place(&kinds(), &event(line))));
        assert_eq!(Vec::from_iter(places).join(" "), expected, "{name}");
    }
}

#[test]
fn a_reader_that_restores_only_what_an_event_needs_places_it_alike() {
    for (name, story, expected) in STORIES {
        let mut stored: Vec<(Metadata, Placement)> = Vec::new();
        for event in story.split(", ").map(event) {
            let mut links = Links::default();
            let mut needed = vec![event.correlation_id, ids::flow(&event.key)];
            needed.extend(event.started_by());
            if let Some((cause, placement)) = stored.iter().find(|(it, _)| Some(it.id) == event.causation_id) {
                links.restore(cause.id, placement.flow_id);
                needed.push(placement.flow_id);
            }
            let stored_links = stored.iter().filter_map(|(_, placement)| placement.link.as_ref());
            for link in stored_links.filter(|link| needed.contains(&link.flow_id)) {
                links.add(link);
            }
            let placement = links.place(&kinds(), &event);
            stored.push((event, placement));
        }
        let places = stored.iter().map(|(_, placement)| describe(placement));
        assert_eq!(Vec::from_iter(places).join(" "), expected, "{name}");
    }
}

#[test]
fn an_external_event_and_a_nil_key_start_nothing() {
    let external = Metadata { source: "https://bank.example".to_owned(), ..event("1 held b a 0") };
    let nil = event(&format!("1 held {} a 0", Uuid::nil()));
    for event in [external, nil] {
        assert_eq!(describe(&Links::default().place(&kinds(), &event)), "a");
    }
}

#[test]
fn a_relabelled_event_names_its_flow_and_says_that_its_cause_is_elsewhere() {
    let mut links = Links::default();
    let mut events = ["1 held a a 0", "2 held b a 1", "3 paid b a 2"].map(event);
    for event in &mut events {
        links.relabel(&kinds(), event);
    }
    let [a, b] = ["a", "b"].map(ids::flow);
    let labels = events.map(|event| (event.correlation_id, is_caused_elsewhere(&event)));
    assert_eq!(labels, [(a, false), (b, true), (b, false)]);
    assert_eq!(links.started(a), links.starters(b));
    assert_eq!(links.header_flows(b), [a, b].into());
}
