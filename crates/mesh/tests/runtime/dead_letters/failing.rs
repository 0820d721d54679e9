//! A dead letter that fails again remains, and a redrive stops automatically after repeated identical failures.

use serde_json::json;

use crate::fixtures::fault::Fault;
use crate::fixtures::store::{Store, Witness, on_both_stores};
use crate::probe::{Act, AnswerOpened};

on_both_stores!(
    a_dead_letter_that_fails_again_records_each_attempt_and_blocks_its_key,
    five_identical_failures_in_a_row_stop_an_operation,
    different_failures_do_not_stop_an_operation,
    a_dead_letter_that_changes_state_keeps_its_id_and_is_stored_once,
    a_dead_letter_of_a_renamed_subscriber_is_refused_by_name,
);

async fn a_dead_letter_that_fails_again_records_each_attempt_and_blocks_its_key(store: Store<'_>) {
    let running = store.run_until_dead_lettered(&Fault::new().rejecting(), &[(1, 1), (1, 2)], 2).await;
    let operator = store.operator().await;
    for operation in 1..=2 {
        let ended = operator.redrive(json!({ "reason": "rejected" }), operation).await;
        assert_eq!(ended["state"], "finished");
        assert_eq!(ended["outcomes"], json!({ "failed": 1, "waits": 1 }), "{ended}");
    }
    let letters = operator.letters(json!({})).await;
    assert_eq!((&letters[1]["state"], &letters[1]["attempts"]), (&json!("dead"), &json!(3)));
    assert_eq!(letters[0]["reason"], "behind");
    let shown = operator.ask("dead.show", json!({ "id": letters[1]["id"] })).await;
    let attempts: Vec<_> = shown["history"].as_array().unwrap().iter().map(|entry| &entry["attempt"]).collect();
    assert_eq!(attempts, [2, 3], "{shown}");
    assert_eq!(shown["history"][1]["build"], "test");
    store.deliver(&[(1, 3)]).await;
    assert_eq!(operator.letters(json!({ "reason": "behind" })).await.len(), 2);
    running.stop().await;
}

async fn five_identical_failures_in_a_row_stop_an_operation(store: Store<'_>) {
    let events: Vec<_> = (1..=8).map(|key| (key, 1)).collect();
    let running = store.run_until_dead_lettered(&Fault::new().rejecting(), &events, 8).await;
    let operator = store.operator().await;
    let ended = operator.redrive(json!({}), 1).await;
    assert_eq!((&ended["state"], &ended["outcomes"]), (&json!("stopped"), &json!({ "failed": 5 })), "{ended}");
    assert_eq!(ended["stop_reason"], format!("5 failures in a row: {}: not now, not ever", store.subscriber()));
    let letters = operator.letters(json!({})).await;
    assert_eq!(letters.iter().filter(|letter| letter["attempts"] == 1).count(), 3, "never tried");
    running.stop().await;
}

async fn different_failures_do_not_stop_an_operation(store: Store<'_>) {
    let subscriber = AnswerOpened::script(|received| match received.event.n % 2 {
        0 => Act::Reject,
        _ => Act::Fail("for another reason"),
    })
    .policy(|policy| policy.attempts_max = 1);
    let events: Vec<_> = (1..=8).map(|n| (u128::from(n), n)).collect();
    let running = store.run_until_dead_lettered(&subscriber, &events, 8).await;
    let ended = store.operator().await.redrive(json!({}), 1).await;
    assert_eq!((&ended["state"], &ended["outcomes"]), (&json!("finished"), &json!({ "failed": 8 })), "{ended}");
    running.stop().await;
}

/// In a bucket, a parked delivery that fails moves to another key.
async fn a_dead_letter_that_changes_state_keeps_its_id_and_is_stored_once(store: Store<'_>) {
    let subscriber =
        AnswerOpened::script(|received| if received.event.n == 1 { Act::Reject } else { Act::Fail("no paper") })
            .policy(|policy| policy.attempts_max = 3);
    let running = store.run_until_dead_lettered(&subscriber, &[(1, 1), (1, 2)], 2).await;
    let operator = store.operator().await;
    let behind = operator.letters(json!({ "reason": "behind" })).await;
    operator.discard(json!({ "reason": "rejected" }), 1).await;
    let exhausted = operator.until_reasons(&["attempts_exhausted"]).await;
    assert_eq!((&exhausted[0]["id"], &exhausted[0]["state"]), (&behind[0]["id"], &json!("dead")));
    assert_eq!(exhausted[0]["attempts"], 3);
    store.until_left(1).await;
    running.stop().await;
}

async fn a_dead_letter_of_a_renamed_subscriber_is_refused_by_name(store: Store<'_>) {
    store.run_until_dead_lettered(&Fault::new().rejecting(), &[(1, 1)], 1).await.stop().await;
    let running = store.run_with(None, Some(Witness::default())).await;
    let preview = store.operator().await.preview("redrive", json!({})).await;
    assert_eq!((&preview["eligible"], &preview["token"]), (&json!(0), &json!(null)));
    assert_eq!(preview["unknown_subscribers"], json!({ store.subscriber(): 1 }));
    assert_eq!(store.left().await, 1);
    running.stop().await;
}
