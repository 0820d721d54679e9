//! Checks Rust's join against the cases that the libraries' own tests use, so that all three decide and store the same.

use rig::checkout;
use sagamesh::prelude::Join;
use serde_json::{Value, json};

/// The fields of a call's decision that are neither false nor empty; `None` if it is rejected.
fn decide(join: &mut Join, call: &Value) -> Option<Value> {
    let part = || call["part"].as_str().unwrap();
    let decision = match call["call"].as_str().unwrap() {
        "start" => join.start(parts(&call["parts"])).ok()?,
        "done" => join.done(part()),
        "refused" => join.refused(part()),
        "cancel" => join.cancel(),
        other => {
            assert_eq!(other, "compensate");
            join.compensate()
        }
    };
    let mut fields = json!({
        "ask": decision.ask, "completed": decision.completed, "failed": decision.failed, "undo": decision.undo, "unknown": decision.unknown
    });
    fields.as_object_mut().unwrap().retain(|_, value| *value != false && *value != json!([]));
    Some(fields)
}

fn parts(list: &Value) -> Vec<String> {
    serde_json::from_value(list.clone()).unwrap()
}

#[test]
fn the_shared_cases_of_a_join_hold_in_rust() {
    let cases: Vec<Value> =
        serde_json::from_slice(&std::fs::read(checkout("libraries/join-cases.json")).unwrap()).unwrap();
    assert!(!cases.is_empty());
    for case in cases {
        let mut join = Join::default();
        if !case["of"].is_null() {
            _ = join.start(parts(&case["of"])).unwrap();
        }
        for call in case["calls"].as_array().unwrap() {
            assert_eq!(decide(&mut join, call).as_ref(), call.get("decision"), "{}: {call}", case["name"]);
        }
        assert_eq!(json!(join), case["stored"], "{}", case["name"]);
    }
}
