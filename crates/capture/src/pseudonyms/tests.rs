//! Tests the replacement of personal values.

use envelope::json::Json;
use serde_json::{Value, json};

use super::*;
use crate::samples::{about, delivery, event};
use crate::{Delivery, Ending};

const GUEST: &str = "11111111-1111-4111-8111-111111111111";

fn pseudonyms(secret: u8) -> Pseudonyms {
    Pseudonyms::new([secret; 32], ["guest".to_owned()])
}

fn replaced(secret: u8, body: &[u8]) -> Vec<u8> {
    let mut flow = Flow { events: vec![about("k", 1, "a.b", "c", None, body)], ..Flow::default() };
    pseudonyms(secret).apply(&mut flow).unwrap();
    flow.events[0].raw().body.clone()
}

#[test]
fn a_personal_value_is_gone_from_bodies_keys_states_and_errors_and_stays_equal_to_itself() {
    let body = format!(r#"{{"z":1.50, "guest":"{GUEST}","note":"for {GUEST}"}}"#);
    let error = Some(format!("{GUEST} has no account"));
    let mut flow = Flow {
        events: vec![event(1, "trips.requested", "", None, &body), about(GUEST, 2, "seats.held", "", None, b"{}")],
        states: [("seats".to_owned(), json!({ "accounts": { GUEST: 5 } }))].into(),
        deliveries: vec![Delivery { error, ..delivery("seats", "hold", 1, Ending::Dead) }],
        ..Flow::default()
    };
    pseudonyms(1).apply(&mut flow).unwrap();

    let pseudonym = flow.events[1].metadata().key.clone();
    assert_ne!(Uuid::try_parse(&pseudonym).unwrap().to_string(), GUEST);
    assert_eq!(flow.events[0].raw().body, body.replace(GUEST, &pseudonym).into_bytes());
    assert_eq!(flow.states["seats"]["accounts"][&pseudonym], 5);
    assert_eq!(flow.deliveries[0].error, Some(format!("{pseudonym} has no account")));
    assert!(!format!("{flow:?}").contains(GUEST));
    assert_ne!(pseudonyms(2).of(GUEST), pseudonym, "another key gives another pseudonym");
}

#[test]
fn the_record_of_an_act_loses_the_values_that_it_quotes_and_its_digest() {
    let record = |guest: &str, digest: &str| {
        let act = json!({ "mesh.key": guest, "mesh.found": { "mesh.digest": digest } });
        json!({ "mesh.because": format!("{guest} has called"), "mesh.act": act }).to_string()
    };
    let events = vec![
        event(1, "trips.requested", "", None, &json!({ "guest": GUEST }).to_string()),
        event(2, "trips.mesh_operator_acted", "operator-act", None, &record(GUEST, "5d0c1f7be2a4")),
    ];
    let mut flow = Flow { events, ..Flow::default() };
    pseudonyms(1).apply(&mut flow).unwrap();
    assert_eq!(flow.events[1].raw().body, record(&pseudonyms(1).of(GUEST), "").into_bytes());
}

#[test]
fn all_of_a_personal_object_is_replaced_in_its_own_shape_and_nothing_beside_it() {
    let guest = json!({ "mail": "Ann.Lee@example.org", "born": "1990-04-12", "phones": [5550123], "vip": true });
    let after = replaced(1, json!({ "a": "kept", "guest": guest, "z": ["kept", 7] }).to_string().as_bytes());
    let after: Value = serde_json::from_slice(&after).unwrap();
    assert_eq!((&after["a"], &after["z"]), (&json!("kept"), &json!(["kept", 7])));

    let shape = |value: &Value| {
        let class = |letter: char| match letter {
            'a'..='z' => 'a',
            'A'..='Z' => 'A',
            '0'..='9' => '0',
            other => other,
        };
        value.to_string().chars().map(class).collect::<String>()
    };
    for field in ["mail", "born", "phones"] {
        assert_ne!(after["guest"][field], guest[field]);
        assert_eq!(shape(&after["guest"][field]), shape(&guest[field]));
    }
    envelope::Timestamp::from_rfc3339(&format!("{}T00:00:00Z", after["guest"]["born"].as_str().unwrap())).unwrap();
}

#[test]
fn a_pseudonym_keeps_what_validators_check() {
    let digits = |text: &str| Vec::from_iter(text.chars().filter_map(|it| it.to_digit(10)));
    for secret in 0..40 {
        let of = |value: &str| {
            Some(pseudonyms(secret).of(value)).filter(|it| it != value && it.len() == value.len()).unwrap()
        };
        for (value, start, end) in [
            ("+49 170 5551234", "+49 170 5", ""),
            ("+14155552671", "+14155", ""),
            ("(415) 555-2671", "(415) 5", ""),
            ("0170/5551234", "0170/5", ""),
            ("ann@example.org", "", ".org"),
            ("https://example.org/ann", "https://", ""),
        ] {
            assert!(of(value).starts_with(start) && of(value).ends_with(end), "{value}: {}", of(value));
        }
        let doubled = [0, 2, 4, 6, 8, 1, 3, 5, 7, 9];
        let card = digits(&of("4111 1111 1111 1111"));
        assert_eq!(card.chunks(2).map(|pair| doubled[pair[0] as usize] + pair[1]).sum::<u32>() % 10, 0);
        // The letters D and E count as 13 and 14.
        let iban = of("DE89370400440532013000");
        assert_eq!((&iban[..2], format!("{}1314{}", &iban[4..], &iban[2..4]).parse::<u128>().unwrap() % 97), ("DE", 1));
        assert!(hex::decode(of("\\x00ff17ab").strip_prefix("\\x").unwrap()).is_ok());
        envelope::Timestamp::from_rfc3339(&format!("2026-01-31T{}Z", of("23:59:59"))).unwrap();
    }
}

#[test]
fn a_body_that_is_cut_or_damaged_anywhere_else_still_loses_the_value() {
    let field = format!(r#""gu\u0065st" : "{GUEST}""#);
    let mut random = fastrand::Rng::with_seed(7);
    for _ in 0..500 {
        let mut noise = || -> Vec<u8> { (0..random.usize(..9)).map(|_| b"{}[]:,1 \xff"[random.usize(..9)]).collect() };
        let before = noise();
        let after = noise();
        let out = replaced(1, &[&before[..], field.as_bytes(), &after[..]].concat());
        assert!(!String::from_utf8_lossy(&out).contains(GUEST), "{}", String::from_utf8_lossy(&out));
        assert!(out.starts_with(&before));
    }
}

/// A string's content in JSON with only ASCII, as Python writes it.
fn ascii_json(text: &str) -> String {
    let unit = |unit: u16| match u8::try_from(unit) {
        Ok(byte @ (b'"' | b'\\' | b'/')) => format!("\\{}", char::from(byte)),
        Ok(byte @ b' '..=b'~') => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    text.encode_utf16().map(unit).collect()
}

fn in_url(text: &str) -> String {
    let byte = |byte: u8| if byte.is_ascii_alphanumeric() { char::from(byte).into() } else { format!("%{byte:02X}") };
    text.bytes().map(byte).collect()
}

/// The same JSON without its strings and numbers.
fn structure(json: &Json) -> Json {
    match json {
        Json::Object(fields) => Json::Object(fields.iter().map(|(name, it)| (name.clone(), structure(it))).collect()),
        Json::Array(items) => Json::Array(items.iter().map(structure).collect()),
        Json::String(_) => Json::String(String::new()),
        Json::Number(_) => Json::Number("0".to_owned()),
        other => other.clone(),
    }
}

#[test]
fn pseudonyms_change_no_field_name_and_leave_no_personal_value() {
    let spellings: [fn(&str) -> String; 8] = [
        str::to_owned,
        str::to_uppercase,
        |value| unicode_normalization::UnicodeNormalization::nfd(value).collect(),
        |value| value.escape_default().to_string(),
        |value| value.chars().map(|letter| format!("&#{};", u32::from(letter))).collect(),
        |value| ascii_json(&ascii_json(value)),
        |value| ascii_json(&in_url(value).replace("%20", "+")),
        in_url,
    ];
    // Values that are also a field's name, or a part of a number, of the envelope or of the JSON around them.
    let awkward =
        ["shipping", "quantity", "12345678", "00000000", "requested", "application", "2026-01-31", "a\":\"b\",\"c"];
    let letters: Vec<char> = "abnuXYZ019ëßÑЖ李𠮷 \"'\\/@.-,:{}".chars().collect();
    let mut random = fastrand::Rng::with_seed(3);
    for round in 0..400 {
        let made: String = (0..random.usize(4..12)).map(|_| letters[random.usize(..letters.len())]).collect();
        let value = awkward.get(round % 40).map_or(format!("Zo{made}ty"), |value| (*value).to_owned());
        let quoted = spellings[random.usize(..spellings.len())](&value);
        let string = |text: &str| [json!(text).to_string(), format!("\"{}\"", ascii_json(text))][round % 3 % 2].clone();
        let personal = string(&value);
        let note = string(&format!("<< {quoted} >>"));
        let kept = r#""shipping": {"quantity": 912345678.50, "free_shipping": [true, null, "kept \u00fc"]}"#;
        let body = format!(r#"{{"notes":[{note}], {kept}, "to":[{{"guest":{{"name":{personal}}}}}]}}"#);
        let error = Some(format!("<< {quoted} >>"));
        let before = Flow {
            events: vec![event(1, "trips.requested", "request", None, &body)],
            states: [("seats".to_owned(), json!({ "shipping": error }))].into(),
            deliveries: vec![Delivery { error, ..delivery("seats", "hold", 1, Ending::Dead) }],
            ..Flow::default()
        };
        let mut after = before.clone();
        pseudonyms(1).apply(&mut after).unwrap();

        let [old, new] = [&before, &after].map(|flow| flow.events[0].raw());
        let text = String::from_utf8(new.body.clone()).unwrap();
        let [old_json, new_json] = [old, new].map(|raw| Json::parse(&raw.body).unwrap());
        assert_eq!((structure(&new_json), &new.headers), (structure(&old_json), &old.headers), "{body}");
        assert!(text.contains(kept), "{text}");
        let read: Value = serde_json::from_str(&text).unwrap();
        assert_ne!(read["to"][0]["guest"]["name"], value);
        let error = json!(after.deliveries[0].error);
        for place in [&read["notes"][0], &after.states["seats"]["shipping"], &error] {
            let place = place.as_str().unwrap();
            assert!(place.starts_with("<< ") && place.ends_with(" >>") && !place.contains(&quoted), "{body}: {place}");
        }
    }
}

#[test]
fn a_quoted_value_gets_the_same_pseudonym_in_the_spelling_of_its_place() {
    let name = "Zoë \"Rike\" Müstermann";
    let nested = format!("{{\"to\":\"{}\"}}", ascii_json(name));
    let url = format!("/find?q={}", in_url(name));
    let body = json!({ "guest": name, "title": format!("Call {name} back"), "nested": nested, "url": url });
    let after: Value = serde_json::from_slice(&replaced(1, body.to_string().as_bytes())).unwrap();
    let pseudonym = after["guest"].as_str().unwrap();
    assert_ne!(pseudonym, name);
    assert_eq!(after["title"], format!("Call {pseudonym} back"));
    assert_eq!(after["nested"], json!({ "to": pseudonym }).to_string());
    assert_eq!(after["url"], format!("/find?q={}", in_url(pseudonym)));
}

#[test]
fn a_personal_number_is_replaced_where_it_is_quoted_and_stays_in_range() {
    let body = br#"{"guest":[4915112345678,9007199254740991,1.5e300],"n":4915112345678,"s":"tel:4915112345678"}"#;
    for secret in 0..40 {
        let after = replaced(secret, body);
        envelope::profile::check(&after).unwrap();
        let after: Value = serde_json::from_slice(&after).unwrap();
        assert_ne!(after["n"], 4_915_112_345_678_u64);
        assert_eq!((&after["n"], &after["s"]), (&after["guest"][0], &json!(format!("tel:{}", after["n"]))));
    }
}

#[test]
fn a_value_is_gone_from_encoded_headers_from_the_flow_id_and_from_text_that_is_no_json() {
    let name = "Zoë Müstermann";
    let key = "cart:zoe@example.org";
    let body = json!({ "guest": [name, "zoe@example.org"] }).to_string();
    let mut raw = about(key, 1, "a.b", "c", None, body.as_bytes()).raw().clone();
    raw.headers.retain(|(header, _)| header != "ce-correlationid");
    raw.headers.extend([("ce-correlationid".into(), ids::flow(key).to_string()), ("ce-user".into(), in_url(name))]);
    let first = StoredEvent::new(raw, 1, crate::samples::time()).unwrap();
    let mut flow = Flow { events: vec![first, event(2, "a.b", "c", None, &format!("for {name}"))], ..Flow::default() };
    pseudonyms(1).apply(&mut flow).unwrap();

    let pseudonym = pseudonyms(1).of(name);
    let metadata = flow.events[0].metadata();
    assert_eq!(metadata.key, format!("cart:{}", pseudonyms(1).of("zoe@example.org")));
    assert_eq!(flow.id, ids::flow(&metadata.key));
    assert!(flow.events[0].raw().headers.contains(&("ce-user".to_owned(), in_url(&pseudonym))));
    assert_eq!(flow.events[1].raw().body, format!("for {pseudonym}").into_bytes());
}

#[test]
fn a_value_that_stays_as_a_name_is_reported() {
    let leaves = |body: &str| {
        pseudonyms(1).leaves_a_name(&Flow { events: vec![event(1, "a.b", "c", None, body)], ..Flow::default() })
    };
    assert!(leaves(r#"{"guest":"erikabeispiel","points":{"erikabeispiel":3}}"#));
    assert!(!leaves(r#"{"guest":"erika@example.org","points":{"erika@example.org":3}}"#));
    assert!(!leaves(r#"{"guest":"erikabeispiel","points":3}"#));
}
