//! A redrive survives a crash, is shared by replicas, and keeps to its rate.

use std::time::Duration;

use sagamesh_testkit::wait::elapse;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::Instant;
use uuid::Uuid;

use crate::fixtures::fault::Fault;
use crate::fixtures::operator::Operator;
use crate::fixtures::store::{MARKS, Process, Store, id, on_both_stores};
use crate::kv::claims::run_with_short_claims;
use crate::probe::Act;

on_both_stores!(
    a_crash_during_a_redrive_keeps_the_dead_letter_without_rerunning_it,
    two_replicas_redrive_the_same_dead_letters_once_each,
    an_operation_is_rate_limited_and_can_be_stopped,
);

async fn a_crash_during_a_redrive_keeps_the_dead_letter_without_rerunning_it(store: Store<'_>) {
    let subscriber = Fault::new().rejecting();
    store.run_until_dead_lettered(&subscriber, &[(1, 1), (1, 2)], 2).await.stop().await;

    let doomed = store.run_doomed(subscriber.then(|_| Act::Hang)).await;
    let operator = store.operator().await;
    operator.start_redrive(json!({}), 1).await;
    subscriber.until(1).await;
    assert_eq!(store.left().await, 2, "a dead letter remains until its effect is recorded");
    doomed.crash();
    assert_eq!(store.left().await, 2);
    match store {
        Store::Postgres(world) => assert_eq!(world.count(MARKS).await, 2, "the claim was not committed"),
        Store::Buckets(world) => assert_eq!(world.entry(id(1, 1)).await["state"], "claimed"),
    }

    // The next process sees that the dead letter was begun, does not rerun it, and continues with the rest. In a bucket, it
    // first waits for the claim to lapse.
    store.expire_job_leases().await;
    let fixed = subscriber.then(|_| Act::Answer);
    let running = match store {
        Store::Postgres(_) => store.run(&fixed).await,
        Store::Buckets(world) => Process::Buckets(run_with_short_claims(world, fixed).await),
    };
    let ended = operator.until_ended(1).await;
    assert_eq!(ended["outcomes"], json!({ "failed": 1, "waits": 1 }), "{ended}");
    assert_eq!(ended["troubles"][0]["detail"], "the process ended in the middle of it");
    assert_eq!(subscriber.runs().len(), 1);
    store.assert_committed(1, &[]).await;
    let letters = operator.letters(json!({ "reason": "attempts_exhausted" })).await;
    let shown = operator.ask("dead.show", json!({ "id": letters[0]["id"] })).await;
    assert_eq!((&shown["attempts"], shown["history"].as_array().unwrap().len()), (&json!(2), 1), "{shown}");
    assert_eq!(shown["history"][0]["operation"], json!(Uuid::from_u128(1)));
    if let Store::Buckets(world) = store {
        assert_eq!(world.entry(id(1, 1)).await["state"], "kept");
    }

    let done = operator.redrive(json!({}), 2).await;
    assert_eq!(done["outcomes"], json!({ "redriven": 2 }), "{done}");
    assert_eq!(subscriber.runs(), [(1, 2), (1, 3), (2, 1)], "the interrupted run, then one run each");
    store.assert_committed(1, &[1, 2]).await;
    assert_eq!(store.left().await, 0);
    running.stop().await;
}

async fn two_replicas_redrive_the_same_dead_letters_once_each(store: Store<'_>) {
    const KEYS: u128 = 15;
    let events: Vec<_> = (1..=KEYS).flat_map(|key| [(key, 1), (key, 2)]).collect();
    let subscriber = Fault::new().rejecting();
    store.run_until_dead_lettered(&subscriber, &events, 30).await.stop().await;
    let (go_on, released) = watch::channel(false);
    let waiting = subscriber.then(move |_| Act::Wait(released.clone()));
    let replicas = [store.run(&waiting).await, store.run(&waiting).await];
    let operator = store.operator().await;
    let previews = [operator.preview("redrive", json!({})).await, operator.preview("redrive", json!({})).await];
    // In a database, even the start of a run changes the dead letter, and would invalidate the second preview.
    let mut locks = None;
    if let Store::Postgres(world) = store {
        let tx = locks.insert(world.pool().begin().await.unwrap());
        sqlx::query("select id from mesh.dead_letter for update").execute(&mut **tx).await.unwrap();
    }
    for (preview, operation) in previews.iter().zip(1..) {
        operator.ask("dead.redrive", Operator::order(preview, operation)).await;
    }
    // No dead letter is settled until both replicas are redriving.
    store.until_two_own_jobs().await;
    drop(locks);
    go_on.send_replace(true);
    let mut redriven = 0;
    for operation in 1..=2 {
        let ended = operator.until_ended(operation).await;
        redriven += ended["outcomes"]["redriven"].as_i64().unwrap_or_default();
        assert!(ended["outcomes"]["failed"].is_null(), "{ended}");
    }
    store.until_left(0).await;
    match store {
        Store::Postgres(_) => assert!(redriven <= 30, "{redriven}"),
        Store::Buckets(_) => assert_eq!(redriven, 30, "by one of the two operations each"),
    }
    for key in 1..=KEYS {
        let of_key = subscriber.entries().into_iter().filter(|entry| entry.key.as_u128() == key);
        assert_eq!(Vec::from_iter(of_key.map(|entry| entry.n)), [1, 2], "once each, in the order of key {key}");
        store.assert_committed(key, &[1, 2]).await;
    }
    for replica in replicas {
        replica.stop().await;
    }
}

async fn an_operation_is_rate_limited_and_can_be_stopped(store: Store<'_>) {
    let fault = Fault::new();
    let subscriber = fault.rejecting();
    let events: Vec<_> = (1..=6).map(|key| (key, 1)).collect();
    let running = store.run_until_dead_lettered(&subscriber, &events, 6).await;
    let operator = store.operator().await;
    fault.fix();
    let mut request = Operator::order(&operator.preview("redrive", json!({})).await, 1);
    request["rate_per_second"] = json!(1);
    let begun = Instant::now();
    operator.ask("dead.redrive", request).await;
    subscriber.until(2).await;
    let stopped = operator.ask("operation.stop", json!({ "operation_id": Uuid::from_u128(1), "who": "kim" })).await;
    assert_eq!((&stopped["state"], &stopped["stop_reason"]), (&json!("stopped"), &json!("stopped by kim")));
    let at_stop = subscriber.runs().len();
    assert!(at_stop as u64 <= 1 + begun.elapsed().as_secs(), "{at_stop} in {:?}: one each second", begun.elapsed());
    elapse(Duration::from_millis(2_500)).await;
    let done = subscriber.runs().len();
    assert!(done <= at_stop + 1, "{done} of 6 after {at_stop}: only the one in flight runs after the stop");
    store.until_left(6 - done).await;
    running.stop().await;
}
