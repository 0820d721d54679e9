//! Parked deliveries are released automatically when their predecessor is resolved, or their back-off or rate limit allows.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use sagamesh::Rate;
use serde_json::json;
use tokio::time::Instant;

use crate::fixtures::fault::Fault;
use crate::fixtures::store::{Store, on_both_stores};
use crate::probe::{Act, AnswerOpened};

on_both_stores!(
    a_discarded_dead_letter_frees_its_key_and_can_be_redriven,
    a_parked_delivery_without_a_predecessor_is_retried_normally,
    an_outage_uses_no_attempt_of_a_released_delivery,
    replicas_share_one_rate_limit,
);

async fn a_discarded_dead_letter_frees_its_key_and_can_be_redriven(store: Store<'_>) {
    let fault = Fault::new();
    let subscriber = fault.rejecting();
    let running = store.run_until_dead_lettered(&subscriber, &[(1, 1), (1, 2), (1, 3)], 3).await;
    let operator = store.operator().await;
    let number = operator.letters(json!({ "reason": "rejected" })).await[0]["id"].clone();
    let done = operator.discard(json!({ "reason": "rejected" }), 1).await;
    assert_eq!((&done["state"], &done["outcomes"]), (&json!("finished"), &json!({ "discarded": 1 })), "{done}");
    // The deliveries parked behind it are released automatically, and new ones are not blocked.
    store.until_left(0).await;
    store.deliver(&[(1, 4)]).await;
    assert_eq!(subscriber.runs(), [(2, 1), (3, 1), (4, 1)]);
    store.assert_committed(1, &[2, 3, 4]).await;

    assert_eq!(operator.letters(json!({})).await.len(), 0, "no dead letter is waiting");
    let letters = operator.letters(json!({ "state": "discarded" })).await;
    assert_eq!(
        (&letters[0]["id"], &letters[0]["discarded_by"], &letters[0]["discard_reason"]),
        (&number, &json!("kim"), &json!("the fault is fixed"))
    );
    let shown = operator.ask("dead.show", json!({ "id": number })).await;
    assert_eq!(shown["payload_text"].as_str().unwrap().len(), 51, "with its bytes");
    let unnamed = operator.preview("redrive", json!({})).await;
    assert_eq!(unnamed["eligible"], 0, "a redrive of everything excludes discarded dead letters");
    let ids = json!({ "ids": [number] });
    assert_eq!(operator.preview("discard", ids.clone()).await["already_settled"], 1);
    store.deliver_again(1, 1).await;
    assert_eq!(store.left().await, 0, "a duplicate of a discarded event is ignored");

    // If the redrive fails, the dead letter stays discarded and does not block its key.
    let ended = operator.redrive(ids.clone(), 2).await;
    assert_eq!(ended["outcomes"], json!({ "failed": 1 }), "{ended}");
    let discarded = operator.letters(json!({ "state": "discarded" })).await;
    assert_eq!((&discarded[0]["attempts"], &discarded[0]["id"]), (&json!(2), &number));
    store.deliver(&[(1, 5)]).await;
    fault.fix();
    let preview = operator.preview("redrive", ids.clone()).await;
    assert_eq!((&preview["eligible"], &preview["discarded"]), (&json!(1), &json!(1)));
    let ended = operator.redrive(ids, 3).await;
    assert_eq!(ended["outcomes"], json!({ "redriven": 1 }), "{ended}");
    assert_eq!(subscriber.runs()[3..], [(1, 2), (5, 1), (1, 3)]);
    store.assert_committed(1, &[2, 3, 4, 5, 1]).await;
    assert_eq!(operator.letters(json!({ "state": "all" })).await.len(), 0);
    running.stop().await;
}

async fn a_parked_delivery_without_a_predecessor_is_retried_normally(store: Store<'_>) {
    let tries = AtomicU32::new(0);
    let subscriber = AnswerOpened::script(move |received| match received.event.n {
        1 | 4 => Act::Reject,
        2 if tries.fetch_add(1, Ordering::SeqCst) < 2 => Act::Fail("not yet"),
        _ => Act::Answer,
    });
    let running = store.run_until_dead_lettered(&subscriber, &[(1, 1), (1, 2), (1, 3), (1, 4), (1, 5)], 5).await;
    store.purge_dead().await;
    // A permanent failure blocks the rest of the key.
    let letters = store.operator().await.until_reasons(&["behind", "rejected"]).await;
    assert_eq!(letters[1]["attempts"], 1);
    assert_eq!(subscriber.runs(), [(2, 1), (2, 2), (2, 3), (3, 1), (4, 1)], "in order, after the back-off");
    store.assert_committed(1, &[2, 3]).await;
    running.stop().await;
}

async fn an_outage_uses_no_attempt_of_a_released_delivery(store: Store<'_>) {
    let tries = AtomicU32::new(0);
    let subscriber = AnswerOpened::script(move |received| match received.event.n {
        1 => Act::Reject,
        _ if tries.fetch_add(1, Ordering::SeqCst) < 3 => Act::Outage,
        _ => Act::Answer,
    })
    .policy(|policy| policy.attempts_max = 2);
    let running = store.run_until_dead_lettered(&subscriber, &[(1, 1), (1, 2)], 2).await;
    store.purge_dead().await;
    store.until_left(0).await;
    assert_eq!(subscriber.runs(), [(2, 1); 4], "the policy allows two");
    store.assert_committed(1, &[2]).await;
    running.stop().await;
}

/// A busy machine can only make it slower, so this checks that the rate is not exceeded.
async fn replicas_share_one_rate_limit(store: Store<'_>) {
    let subscriber = AnswerOpened::always().limited(Rate::per_second(10));
    let replicas = [store.run(&subscriber).await, store.run(&subscriber).await];
    let begun = Instant::now();
    store.publish(&Vec::from_iter((1..=20).map(|key| (key, 1)))).await;
    subscriber.until(20).await;
    // In a bucket, a limit may be off by 10 %.
    let interval = Duration::from_millis(if let Store::Buckets(_) = store { 90 } else { 100 });
    assert!(begun.elapsed() >= 19 * interval, "{:?}", begun.elapsed());
    for replica in replicas {
        replica.stop().await;
    }
}
