//! A redrive runs only the failed handler, once, in key order.

use std::sync::atomic::{AtomicU32, Ordering};

use envelope::Timestamp;
use serde_json::json;
use uuid::Uuid;

use crate::fixtures::fault::Fault;
use crate::fixtures::operator::Operator;
use crate::fixtures::store::{MARKS, Store, Witness, id, on_both_stores};
use crate::probe::{Act, AnswerOpened};

on_both_stores!(
    only_the_failed_handler_runs_and_parked_events_follow_in_order,
    an_outage_during_a_redrive_uses_no_attempt,
);

async fn only_the_failed_handler_runs_and_parked_events_follow_in_order(store: Store<'_>) {
    let fault = Fault::new();
    let witness = Witness::default();
    let subscriber = fault.rejecting();
    let running = store.run_with(Some(subscriber.clone()), Some(witness.clone())).await;
    store.deliver(&[(1, 1), (1, 2), (2, 7), (1, 3)]).await;
    subscriber.clear_entries();
    let witnessed = witness.0.load(Ordering::SeqCst);

    let operator = store.operator().await;
    a_resume_needs_the_current_revision_and_a_reason_that_fits(&operator).await;
    let letters = operator.letters(json!({ "key": Uuid::from_u128(1) })).await;
    let reasons: Vec<_> = letters.iter().map(|letter| [&letter["reason"], &letter["attempts"]]).collect();
    assert_eq!(json!(reasons), json!([["behind", 0], ["behind", 0], ["rejected", 1]]));
    let shown = operator.ask("dead.show", json!({ "id": letters[2]["id"] })).await;
    assert_eq!((&shown["behind_count"], &shown["can_be_redriven"]), (&json!(2), &json!(true)), "{shown}");
    assert_eq!(shown["payload_text"], json!({ "id": Uuid::from_u128(1), "n": 1 }).to_string());
    assert_eq!((&shown["service"], &shown["attempts"], &shown["state"]), (&json!("probe"), &json!(1), &json!("dead")));
    let second = operator.ask("dead.show", json!({ "id": letters[1]["id"] })).await;
    assert_eq!((&second["waits_for"], &second["behind"]), (&json!(id(1, 1)), &json!([id(1, 3)])));

    fault.fix();
    let preview = operator.preview("redrive", json!({ "reason": "rejected" })).await;
    assert_eq!((&preview["eligible"], &preview["included"]), (&json!(3), &json!(2)), "{preview}");
    let done = operator.redrive(json!({ "reason": "rejected" }), 1).await;
    assert_eq!((&done["state"], &done["outcomes"]), (&json!("finished"), &json!({ "redriven": 3 })), "{done}");
    for (subject, count) in [
        (json!({ "letter": letters[2]["id"] }), 1),
        (json!({ "events": [id(1, 1), id(2, 7)] }), 1),
        (json!({ "operation": done["operation_id"] }), 3),
    ] {
        let history = operator.ask("operation.show", json!({ "history_of": subject })).await;
        let first = &history["entries"][0];
        assert_eq!(history["entries"].as_array().unwrap().len(), count, "{history}");
        let expected = json!([letters[2]["id"], "redriven", done["requested_by"], done["reason"]]);
        assert_eq!(json!([first["id"], first["outcome"], first["who"], first["because"]]), expected);
    }
    assert_eq!(subscriber.runs(), [(1, 2), (2, 1), (3, 1)], "parking used no attempt");
    store.assert_committed(1, &[1, 2, 3]).await;
    store.assert_committed(2, &[7]).await;
    assert_eq!(store.left().await, 0);
    assert_eq!(witness.0.load(Ordering::SeqCst), witnessed, "the other subscriber does not run again");
    match store {
        Store::Postgres(world) => {
            assert_eq!((world.count(MARKS).await, world.count("select count(*) from mesh.inbox").await), (0, 8));
            world.until_published().await;
            assert_eq!(world.stored().await.len(), 8, "the four answers and nothing else went to the stream");
        }
        Store::Buckets(world) => assert_eq!(world.entry(id(1, 1)).await["state"], "settled"),
    }
    store.deliver_again(1, 1).await;
    assert_eq!(subscriber.runs().len(), 3, "a duplicate of a redriven event is ignored");
    running.stop().await;
}

async fn a_resume_needs_the_current_revision_and_a_reason_that_fits(operator: &Operator) {
    let name = operator.ask("subscriber.list", json!({})).await["subscribers"][0]["name"].clone();
    let request = |revision: i64, reason: &str| json!({ "subscriber": name, "who": "kim", "reason": reason, "revision": revision });
    let resumed = operator.ask("subscriber.resume", request(0, "it is over")).await;
    assert_eq!(json!([resumed["resume"]["who"], resumed["resume"]["reason"]]), json!(["kim", "it is over"]));
    assert_eq!(operator.refusal("subscriber.pause", request(0, "unaware")).await.0, "409");
    let revision = resumed["resume"]["at"].as_str().unwrap().parse::<Timestamp>().unwrap().unix_millis();
    assert_eq!(operator.refusal("subscriber.pause", request(revision, &"x".repeat(501))).await.0, "400");
    assert!(operator.ask("subscriber.resume", request(revision, "again")).await["pause"].is_null());
}

async fn an_outage_during_a_redrive_uses_no_attempt(store: Store<'_>) {
    let tries = AtomicU32::new(0);
    let subscriber = AnswerOpened::script(move |received| match received.attempt {
        1 => Act::Reject,
        _ if tries.fetch_add(1, Ordering::SeqCst) < 2 => Act::Outage,
        _ => Act::Answer,
    });
    let running = store.run_until_dead_lettered(&subscriber, &[(1, 1)], 1).await;
    let done = store.operator().await.redrive(json!({}), 1).await;
    assert_eq!(done["outcomes"], json!({ "redriven": 1 }), "{done}");
    assert_eq!(subscriber.runs(), [(1, 2); 3]);
    running.stop().await;
}
