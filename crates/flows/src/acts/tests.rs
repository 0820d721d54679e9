//! Tests the parts of requests, and the wording of acts.

use envelope::{Timestamp, ids};
use protocol::act::{Action, EVENT, Found, Preview, Record, Timer};
use serde_json::{Value, json};
use uuid::Uuid;

use super::*;

fn at(minute: u8) -> Timestamp {
    Timestamp::from_rfc3339(&format!("2026-01-31T09:{minute:02}:00.000Z")).unwrap()
}

fn timer(event: &str, key: &str, minute: u8) -> Timer {
    Timer { event_id: Uuid::from_u128(minute.into()), event: event.to_owned(), key: key.to_owned(), due_at: at(minute) }
}

#[test]
fn an_edit_has_a_path_and_a_value_with_its_digits() {
    let edits = [
        ("status", Some("paid"), vec!["status"], Some(r#""paid""#)),
        ("status", Some(r#""7""#), vec!["status"], Some(r#""7""#)),
        ("note", Some(""), vec!["note"], Some(r#""""#)),
        ("a.0.rate", Some("1.123456789012345678"), vec!["a", "0", "rate"], Some("1.123456789012345678")),
        ("/by/ann@example.org/a~1b~01", Some("[1, null]"), vec!["by", "ann@example.org", "a/b~1"], Some("[1,null]")),
        (".", Some("{}"), vec![], Some("{}")),
        ("a.b", None, vec!["a", "b"], None),
    ];
    for (field, value, path, json) in edits {
        let edit = edit(field, value).unwrap();
        assert_eq!(edit.path, path, "{field}");
        assert_eq!(edit.value.as_deref(), json, "{field}");
    }
}

#[test]
fn a_mask_or_malformed_input_is_refused() {
    for (refused, reason) in [
        (edit("phone", Some("[masked]")).err(), "stands for a personal value"),
        (edit("note", Some("call [masked]")).err(), "stands for a personal value"),
        (edit(".", Some(r#"{"to":["\u005bmasked]"]}"#)).err(), "stands for a personal value"),
        (edit("by.[masked]", None).err(), "stands for a personal value"),
        (body(r#"{"phone":"[masked]"}"#).err(), "stands for a personal value"),
        (edit("waiting", Some("[a, b]")).err(), "is not JSON"),
        (edit("a..b", Some("1")).err(), "is not a field"),
        (edit("", Some("1")).err(), "is not a field"),
        (body("[1]").err(), "must be a JSON object"),
        (body("{reason: 1}").err(), "is not JSON"),
    ] {
        assert!(refused.as_ref().is_some_and(|why| why.contains(reason)), "{refused:?} instead of {reason}");
    }
    assert_eq!(body(r#"{ "fee": 1.50 }"#).unwrap(), r#"{"fee":1.50}"#);
}

#[test]
fn only_the_next_scheduled_event_of_each_key_is_chosen() {
    let timers = vec![
        timer("plans.due", "a", 30),
        timer("plans.due", "b", 20),
        timer("plans.ended", "a", 5),
        timer("plans.due", "a", 10),
    ];
    let next = next_timers(timers, "plans.due").into_iter().map(|next| (next.timer, next.later));
    assert_eq!(Vec::from_iter(next), [(timer("plans.due", "a", 10), 1), (timer("plans.due", "b", 20), 0)]);
}

#[test]
fn a_preview_names_what_the_new_state_does_not_show() {
    let expiry = timer("trips.trip_expired", "T-1", 30);
    let preview =
        |state: Value| -> Preview { serde_json::from_value(json!({ "scheduled": [expiry], "state": state })).unwrap() };
    let fire = Action::Fire { key: expiry.key.clone(), event_id: expiry.event_id };
    assert_eq!(wish(&fire, &preview(Value::Null)), "make TripExpired due now instead of at 2026-01-31T09:30:00.000Z");
    assert_eq!(remarks(&preview(Value::Null)), [""; 0]);
    assert_eq!(
        remarks(&preview(json!({ "before": "1", "after": "2", "has_ended": true, "is_repeatable": false }))),
        [
            "the saga ends, and publishes nothing",
            "it cancels TripExpired, which is due at 2026-01-31T09:30:00.000Z",
            "a personal or long value stays out of the record, so a failover cannot redo it",
        ]
    );
}

#[test]
fn a_record_says_when_who_what_and_why() {
    let of_event = |did: &str, key: &str| {
        json!({
            "mesh.did": did, "mesh.event": "trips.trip_expired", "mesh.key": key, "mesh.event_id": Uuid::nil(),
            "mesh.due_at": at(45),
        })
    };
    let correction = json!({
        "mesh.did": "corrected", "mesh.saga": "trip", "mesh.key": "T-1", "mesh.found": Found::default(),
        "mesh.changes": [
            { "mesh.path": ["status"], "mesh.to": { "mesh.text": "paid" } },
            { "mesh.path": ["legs", "0"], "mesh.to": "mesh.removed" },
            { "mesh.path": ["phone"], "mesh.to": "mesh.withheld" },
        ],
    });
    for (done, wording) in [
        (of_event("published", "T-1"), "published TripExpired"),
        (of_event("fired", "T-1"), "made TripExpired due (it was due at 2026-01-31T09:45:00.000Z)"),
        (
            of_event("unscheduled", "T-1:a"),
            "cancelled the scheduled TripExpired (about T-1:a; it was due at 2026-01-31T09:45:00.000Z)",
        ),
        (
            correction,
            "corrected the saga trip (status = \"paid\"; legs.0 removed; \
             phone changed, to a value that is not recorded)",
        ),
        (json!({ "mesh.did": "paused" }), "acted in a way that only a later release can show"),
    ] {
        let record = json!({ "mesh.who": "ann", "mesh.because": "INC-12", "mesh.act": done });
        let record: Record = serde_json::from_value(record).unwrap();
        let recorded = Recorded::new(ids::flow("T-1"), at(30), record);
        assert_eq!(recorded.to_string(), format!("2026-01-31T09:30:00.000Z  ann {wording}, because: INC-12"));
    }
    assert_eq!(RECORDS, format!("evt.*.{EVENT}.v1.*"));
}
