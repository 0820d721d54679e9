use serde_json::{Value, json};

use super::*;
use crate::samples::{about, delivery, event};
use crate::{Delivery, Ending};

const GUEST: &str = "11111111-1111-4111-8111-111111111111";

fn pseudonyms(secret: u8) -> Pseudonyms {
    Pseudonyms::new([secret; 32], ["guest".to_owned()])
}

fn replaced(secret: u8, body: &[u8]) -> Vec<u8> {
    pseudonyms(secret).replace_fields(body, &mut Replaced::new())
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
fn a_body_that_is_cut_or_damaged_anywhere_else_still_loses_the_value() {
    let field = format!(r#""gu\u0065st" : "{GUEST}""#);
    let mut random = fastrand::Rng::with_seed(7);
    for _ in 0..500 {
        let mut noise = || -> Vec<u8> { (0..random.usize(..9)).map(|_| b"{}[]:,1 \xff"[random.usize(..9)]).collect() };
        let (before, after) = (noise(), noise());
        let out = replaced(1, &[&before[..], field.as_bytes(), &after[..]].concat());
        assert!(!String::from_utf8_lossy(&out).contains(GUEST), "{}", String::from_utf8_lossy(&out));
        assert!(out.starts_with(&before));
    }
}
