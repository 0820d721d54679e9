//! Tests reading and writing capture files.

use envelope::json::Json;
use serde_json::{Value, json};

use super::*;
use crate::protocol::{Part, Request};
use crate::samples::{FLOW, about, delivery, event, id, time};
use crate::{Capture, Delivery, Ending, Flow, Header, Turn};

fn flow() -> Flow {
    let dead = delivery("seats", "hold", 1, Ending::Dead);
    Flow {
        id: FLOW,
        states: [("seats".to_owned(), json!({ "free": 3 }))].into(),
        events: vec![
            event(1, "trips.requested", "request", None, r#"{"z":1.50, "a":"ü"}"#),
            event(2, "seats.held", "hold", Some(1), "{}"),
        ],
        deliveries: vec![Delivery { error: Some("two\nlines".to_owned()), ..dead }],
        turns: vec![Turn { event: id(2), service: "trips".to_owned(), name: "confirm".to_owned(), position: 1 }],
    }
}

fn text(flow: &Flow) -> String {
    let (builds, pseudonyms, gaps) = Default::default();
    let mut out = Vec::new();
    let mut counts = Counts::default();
    write_header(&mut out, &Header { time: time(), selection: String::new(), builds, pseudonyms, gaps }).unwrap();
    write_flow(&mut out, flow, &mut counts).unwrap();
    write_end(&mut out, counts).unwrap();
    String::from_utf8(out).unwrap()
}

fn parsed(text: impl AsRef<[u8]>) -> Result<Capture, String> {
    read_from(envelope::text::reader(text.as_ref())).map_err(|error| error.to_string())
}

#[test]
fn a_capture_is_read_back_however_it_was_saved() {
    let text = text(&flow());
    let windows = format!("\u{feff}\r\n{}", text.replace('\n', "\r\n \r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for saved in
        [text.as_bytes(), text.trim_end().as_bytes(), text.replace('\n', "\r").as_bytes(), windows.as_bytes(), &utf16]
    {
        assert_eq!(parsed(saved).unwrap().flows, [flow()]);
    }
    assert!(text.contains(r#""data":{"z":1.50, "a":"ü"}"#), "{text}");
}

#[test]
fn the_record_of_an_act_is_replayed_before_an_event_that_overtook_it() {
    let events = vec![
        event(1, "trips.requested", "request", None, "{}"),
        event(2, "trips.called_off", "operator-act", Some(3), "{}"),
        about("act-3", 3, "trips.mesh_operator_acted", "operator-act", None, b"{}"),
    ];
    let read = parsed(text(&Flow { id: FLOW, events, ..Flow::default() })).unwrap().flows.remove(0);
    let services = [("trips".to_owned(), Some(crate::protocol::Description::default()))].into();
    let inputs = crate::inputs(&read, &services, &std::collections::BTreeSet::new());
    let ids = |input: &Vec<crate::StoredEvent>| Vec::from_iter(input.iter().map(crate::StoredEvent::id));
    assert_eq!(Vec::from_iter(inputs.iter().map(ids)), [vec![id(1)], vec![id(3), id(2)]]);
}

#[test]
fn any_body_comes_back_byte_for_byte() {
    let pieces: [&[u8]; 12] = [b"{", b"}", b"\"a\"", b":", b"1.0", b",", b"\n", b"\r", b" ", b"\xff", b"null", b"{}"];
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..2_000 {
        let body: Vec<u8> = (0..random.usize(..7)).flat_map(|_| pieces[random.usize(..12)].to_vec()).collect();
        let flow = Flow { id: FLOW, events: vec![about("k", 1, "a.b", "c", None, &body)], ..Flow::default() };
        assert_eq!(parsed(text(&flow)).unwrap().flows, [flow]);
    }
}

#[test]
fn a_file_that_is_cut_anywhere_is_refused() {
    let text = text(&flow()).into_bytes();
    for length in 1..text.len() - 1 {
        let error = parsed(&text[..length]).unwrap_err();
        assert!(error.contains("cut short"), "{length}: {error}");
    }
}

#[test]
fn a_damaged_file_is_read_or_refused_with_a_line() {
    let text = text(&flow()).into_bytes();
    let mut random = fastrand::Rng::with_seed(2);
    for _ in 0..2_000 {
        let mut damaged = text.clone();
        damaged[random.usize(..text.len())] = random.u8(..);
        if let Err(error) = parsed(damaged) {
            assert!(error.starts_with("line ") && !error.contains('\n'), "{error}");
        }
    }
}

#[test]
fn each_mistake_is_named_with_its_line() {
    let long = format!("\"free\":\"{}\"", "x".repeat(LINE_BYTES_MAX));
    let cases = [
        ("mesh-capture/1", "mesh-capture/2", "line 1: the format \"mesh-capture/2\" is unknown"),
        ("{\"kind\":\"state\"", "state", "line 2: it is not JSON"),
        ("\"free\":3", "\"free\":3,", "line 2: it is not JSON: key must be a string"),
        ("\"free\":3", long.as_str(), "line 2: it is longer than the limit of 1 MiB"),
        ("\"kind\":\"delivery\"", "\"kind\":\"letter\"", "line 4: unknown variant `letter`"),
        ("\"subscriber\"", "\"subscribr\"", "line 4: unknown field `subscribr`"),
        ("evt.seats.held", "evt.seats.lost", "line 5: subject \"evt.seats.lost"),
        ("\"events\":2", "\"events\":3", "line 6: `events` is 3, and the file has 2"),
    ];
    for (right, wrong, expected) in cases {
        let error = parsed(text(&flow()).replace(right, wrong)).unwrap_err();
        assert!(error.starts_with(expected), "{error}");
    }
    assert_eq!(parsed("\n\n").unwrap_err(), "holds no event");
}

#[test]
fn plain_logs_give_flows_with_their_causes() {
    let cloud_event = |number: u64, cause: Option<u64>| {
        json!({ "specversion": "1.0", "id": id(number), "source": "urn:mesh:trips", "type": "trips.moved.v1",
                "subject": FLOW, "causationid": cause.map(id), "data": { "n": number } })
    };
    let tail = |number: u64, cause: Option<u64>| {
        json!({ "id": id(number), "flow_id": FLOW, "caused_by": cause.map(id), "type": "trips.moved.v1",
                "time": time(), "service": "trips", "speaker": "move", "data": { "n": number } })
    };
    let three = |line: &dyn Fn(u64, Option<u64>) -> Value| vec![line(1, None), line(2, Some(1)), line(3, Some(2))];
    let lines = |all: Vec<Value>| all.iter().map(|line| format!("{line}\r\n\r\n")).collect::<String>();
    let array = format!("\u{feff}\n{:#}", Value::from(three(&cloud_event)));
    for log in [lines(three(&cloud_event)), lines(three(&tail)), array.clone()] {
        let capture = parsed(log).unwrap();
        assert_eq!((capture.header, capture.flows.len(), capture.flows[0].id), (None, 1, FLOW));
        let last = &capture.flows[0].events[2];
        assert_eq!((last.metadata().hops, last.metadata().causation_id), (2, Some(id(2))));
        assert_eq!((&last.metadata().key, &last.raw().body[..]), (&FLOW.to_string(), &br#"{"n":3}"#[..]));
    }
    // An empty line and the bracket, then eleven lines for the first event.
    let error = parsed(array.replacen(&format!("\"id\": \"{}\"", id(2)), "\"id\": \"A234\"", 1)).unwrap_err();
    assert_eq!(error, "line 14: attribute id is \"A234\", expected a UUID that is not nil");
    assert!(parsed(format!("{}\n\n{{}}", tail(1, None))).unwrap_err().starts_with("line 3: it is no CloudEvent"));
}

/// The objects of a file as `jq .`, `jq -s .` and `jq -sc .` write them, with all digits.
fn reformatted(lines: &str) -> [String; 3] {
    let objects: Vec<Json> = lines.lines().map(|line| Json::parse(line.as_bytes()).unwrap()).collect();
    let indented = objects.iter().map(|object| format!("{object:#}\n").replace('\n', "\r\n")).collect();
    let array = Json::Array(objects);
    [indented, format!("{array:#}"), array.to_string()]
}

#[test]
fn a_capture_is_read_when_it_was_indented_or_saved_as_an_array() {
    let mut flow = flow();
    flow.events[0] = event(1, "trips.requested", "request", None, r#"{"z":1.50,"a":["}\"{\\"]}"#);
    for saved in reformatted(&text(&flow)) {
        let capture = parsed(&saved).unwrap();
        assert!(capture.header.is_some() && capture.flows == [flow.clone()], "{saved}");
    }
    let [indented, ..] = reformatted(&text(&flow));
    let line = 1 + indented.lines().position(|line| line.contains("\"subscriber\"")).unwrap();
    let error = parsed(indented.replace("\"subscriber\"", "subscriber")).unwrap_err();
    assert!(error.starts_with(&format!("line {line}: it is not JSON: key must be a string")), "{error}");
    for length in 1..indented.trim_end().len() {
        let error = parsed(&indented[..length]).unwrap_err();
        assert!(error.contains("cut short"), "{length}: {error}");
    }
    let error = parsed(text(&flow).replace("\"free\":3}}", "\"free\":3")).unwrap_err();
    assert!(error.starts_with("line 3: it is not JSON") && error.ends_with("that begins on line 2"), "{error}");
}

#[test]
fn one_cloudevent_is_read_in_any_layout_with_its_numbers() {
    let data = r#"{"rate":1.123456789012345678,"price":1.50,"huge":1E+400}"#;
    let attributes = r#""specversion":"1.0","source":"urn:mesh:trips","type":"trips.moved.v1""#;
    let line = format!(r#"{{{attributes},"id":"{}","data":{data}}}"#, id(1));
    for saved in reformatted(&line).into_iter().chain([line]) {
        assert_eq!(parsed(&saved).unwrap().flows[0].events[0].raw().body, data.as_bytes(), "{saved}");
    }
}

#[test]
fn a_state_keeps_its_numbers_in_files_and_messages() {
    let state = r#"{"free":[1.123456789012345678,1.50,1e3,340282366920938463463374607431768211455,7]}"#;
    let saved = text(&flow()).replace(r#"{"free":3}"#, state);
    let flow = parsed(&saved).unwrap().flows.remove(0);
    assert_eq!(text(&flow), saved);
    let held = flow.states["seats"].clone();
    let import = serde_json::to_string(&Request::Import(held.clone())).unwrap();
    assert_eq!(import, format!(r#"{{"import":{state}}}"#));
    assert!(matches!(serde_json::from_str(&import).unwrap(), Request::Import(read) if read == held));
    let part = serde_json::to_string(&Part { state: Some(held.clone()), ..Part::default() }).unwrap();
    assert!(part.contains(state) && serde_json::from_str::<Part>(&part).unwrap().state == Some(held), "{part}");
}

#[test]
fn parts_hold_the_same_flows_as_the_whole_file_or_are_refused() {
    let one = text(&flow());
    let lines: Vec<&str> = one.lines().collect();
    // Each copy of the flow's four lines gets ids of its own.
    let copy = |number: u8| lines[1..5].iter().map(move |line| line.replace("00000000-", &format!("0000000{number}-")));
    let rekeyed = |line: String, number: u8| {
        let buckets = [FLOW.to_string(), FLOW.to_string().replace("00000000-", &format!("0000000{number}-"))];
        let [old, new] = buckets.map(|key| format!(".v1.{}\"", envelope::bucket(&key)));
        line.replace(&old, &new)
    };
    let written: Vec<String> = (0..5).flat_map(|number| copy(number).map(move |line| rekeyed(line, number))).collect();
    let mut random = fastrand::Rng::with_seed(1);
    for round in 0..200 {
        let mut edited = written.clone();
        let flows_max = random.usize(1..7);
        if round % 2 == 1 {
            edited.swap(random.usize(..20), random.usize(..20));
        }
        let end = r#"{"kind":"end","flows":5,"states":5,"events":10,"deliveries":5}"#;
        let file = [lines[0], &edited.join("\n"), end].join("\n");
        match Parts::new(file.as_bytes(), flows_max).unwrap().collect::<Result<Vec<_>, _>>() {
            Ok(parts) => {
                assert!(parts.iter().all(|part| part.flows.len() <= flows_max));
                assert_eq!(
                    parts.into_iter().flat_map(|part| part.flows).collect::<Vec<_>>(),
                    parsed(&file).unwrap().flows
                );
            }
            Err(error) => assert_ne!(edited, written, "{error}"),
        }
    }
}
