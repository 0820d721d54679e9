//! When a process crashes during an operation, the dead letter in flight remains, and another process continues with the rest.

use sagamesh_testkit::wait::elapse;
use serde_json::json;
use uuid::Uuid;

use crate::fixtures::kv::letters::{rejecting, run_until_dead_lettered};
use crate::fixtures::kv::probe::service;
use crate::fixtures::kv::world::{KvWorld, TWO_POLLS};
use crate::fixtures::operator::Operator;
use crate::fixtures::store::{Store, id};
use crate::kv::claims::{doom_with_short_claims, run_with_short_claims};
use crate::probe::{Act, opened};
use crate::world::until_open;

/// A duplicate of an event that is being redriven does not disturb the redrive.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_duplicate_during_a_redrive_changes_nothing() {
    let world = KvWorld::start().await;
    let subscriber = rejecting();
    run_until_dead_lettered(&world, &subscriber, &[(1, 1)], 1).await.stop().await.unwrap();
    let (go_on, released) = tokio::sync::watch::channel(false);
    let waiting = subscriber.then(move |_| Act::Wait(released.clone())).patient();
    let replicas = [world.run(service(waiting.clone())).await, world.run(service(waiting.clone())).await];
    let operator = Operator::on(&world.nats).await;
    operator.start_redrive(json!({}), 1).await;
    waiting.until(2).await;
    // With this many copies, each replica receives some. The replica that runs the redrive postpones its own.
    for copy in 0..40 {
        world.publish(&opened(1, 1), id(1, 1), &format!("again-{copy}")).await;
    }
    until_open(&world.jetstream().await, 39).await;
    assert_eq!(world.entry(id(1, 1)).await["state"], json!("claimed"));
    go_on.send_replace(true);
    world.until_acknowledged().await;
    assert_eq!(operator.until_ended(1).await["outcomes"], json!({ "redriven": 1 }));
    assert_eq!((world.letters().await.len(), waiting.entries().len()), (0, 2));
    assert_eq!(world.entry(id(1, 1)).await["state"], json!("settled"));
    for replica in replicas {
        replica.stop().await.unwrap();
    }
}

/// A parked delivery that is released automatically is retried like any other: a crash counts, and attempts are bounded.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_released_delivery_that_always_crashes_exhausts_its_retries() {
    let world = KvWorld::start().await;
    let subscriber = rejecting();
    run_until_dead_lettered(&world, &subscriber, &[(1, 1), (1, 2)], 2).await.stop().await.unwrap();
    world.purge_dead().await;
    for executions in 1..=3 {
        let doomed = doom_with_short_claims(&world, subscriber.then(|_| Act::Hang)).await;
        subscriber.until(1 + executions).await;
        drop(doomed);
    }
    let running = run_with_short_claims(&world, subscriber.clone()).await;
    let exhausted = Operator::on(&world.nats).await.until_reasons(&["attempts_exhausted"]).await;
    assert_eq!(exhausted[0]["state"], "dead");
    assert_eq!(subscriber.runs()[1..], [(2, 1), (2, 2), (2, 3)], "the policy allows three");
    running.stop().await.unwrap();
}

/// Each crash interrupts every released delivery in flight. The last attempt of each runs alone, which identifies the cause.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crashing_delivery_does_not_exhaust_others_in_flight() {
    let world = KvWorld::start().await;
    let subscriber = rejecting();
    run_until_dead_lettered(&world, &subscriber, &[(1, 1), (1, 2), (2, 1), (2, 2)], 4).await.stop().await.unwrap();
    world.purge_dead().await;
    for notes in [4, 6] {
        let doomed = doom_with_short_claims(&world, subscriber.then(|_| Act::Hang)).await;
        subscriber.until(notes).await;
        drop(doomed);
    }
    let doomed = doom_with_short_claims(&world, subscriber.then(|_| Act::Hang)).await;
    subscriber.until(7).await;
    elapse(TWO_POLLS).await;
    drop(doomed);
    assert_eq!(subscriber.entries().len(), 7, "the policy allows three, and the third runs alone");

    let running = run_with_short_claims(&world, subscriber.then(|_| Act::Answer)).await;
    let exhausted = Operator::on(&world.nats).await.until_reasons(&["attempts_exhausted"]).await;
    assert_eq!(exhausted[0]["event_id"], json!(subscriber.entries()[6].event_id));
    assert_eq!(subscriber.entries().len(), 8, "the other one was handled");
    running.stop().await.unwrap();
}

/// Sets up the state that a crash during a discard leaves behind.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_discard_is_finished_by_the_next_process() {
    let world = KvWorld::start().await;
    let subscriber = rejecting();
    let running = run_until_dead_lettered(&world, &subscriber, &[(1, 1), (1, 2), (2, 1)], 3).await;
    let operator = Operator::on(&world.nats).await;
    let preview = operator.preview("discard", json!({ "reason": "rejected" })).await;
    running.stop().await.unwrap();
    let operation = json!({
        "operation_id": Uuid::from_u128(1), "token": preview["token"], "action": "discard", "state": "running",
        "stop_reason": null, "reason": "a test", "requested_by": "kim", "requested_at": "2026-01-01T00:00:00.000Z",
        "finished_at": null, "rate_per_second": 20, "total": 2, "done": 0, "outcomes": {}, "troubles": [],
        "failures_in_row": 0, "last_signature": null, "owner": Uuid::from_u128(99),
    });
    world.put("dead_probe", &format!("operation.{}", Uuid::from_u128(1)), &operation).await;
    // The first dead letter is already under its new key, and still under its old one.
    let entries = world.entries("dead_probe").await;
    let (key, letter) = entries.iter().find(|(key, _)| key.ends_with(&id(1, 1).to_string())).unwrap();
    let mut discarded = letter.clone();
    discarded["state"] = json!("discarded");
    let place = format!("discarded.letter.{}", key.strip_prefix("dead.").unwrap());
    world.put("dead_probe", &place, &discarded).await;

    let running = world.run(service(subscriber.clone())).await;
    let ended = operator.until_ended(1).await;
    assert_eq!(ended["outcomes"], json!({ "discarded": 2 }), "{ended}");
    assert_eq!(operator.letters(json!({ "state": "discarded" })).await.len(), 2);
    // The delivery that was parked behind it is released.
    Store::Buckets(&world).until_left(0).await;
    assert_eq!(subscriber.runs()[2..], [(2, 1)]);
    running.stop().await.unwrap();
}
