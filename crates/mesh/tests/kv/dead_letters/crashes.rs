//! When a process crashes during an operation, the dead letter in flight remains, and another process continues with the rest.

use std::time::Duration;

use serde_json::json;
use uuid::Uuid;

use super::asking::Operator;
use super::{Fault, id, run_until_kept, since, until_left};
use crate::crashes::Replica;
use crate::probe::{Act, service};
use crate::world::{World, elapse};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crash_during_a_redrive_keeps_the_dead_letter_without_rerunning_it() {
    let world = World::start().await;
    let subscriber = Fault::new().rejecting();
    run_until_kept(&world, &subscriber, &[(1, 1), (1, 2)], 2).await.stop().await.unwrap();

    let hanging = subscriber.then(|_| Act::Hang);
    let doomed = Replica::start(&world, hanging.clone()).await;
    let operator = Operator::of(&world).await;
    let preview = operator.preview("redrive", json!({})).await;
    operator.ask("dead.redrive", Operator::order(&preview, 1)).await;
    hanging.until(2).await;
    assert_eq!(world.letters().await.len(), 2, "a dead letter remains until its effect is recorded");
    assert_eq!(world.entry(id(1, 1)).await["state"], json!("claimed"));
    drop(doomed);
    assert_eq!(world.letters().await.len(), 2);

    // The next process sees the abandoned claim, does not rerun that dead letter, and continues with the rest.
    let running = world.run(service(subscriber.then(|_| Act::Done))).await;
    let ended = operator.until_ended(1).await;
    assert_eq!(ended["outcomes"], json!({ "failed": 1, "waits": 1 }), "{ended}");
    assert_eq!(ended["troubles"][0]["detail"], "the process ended in the middle of it");
    assert_eq!(subscriber.notes().len(), 2);
    let letters = operator.letters(json!({ "reason": "attempts_exhausted" })).await;
    let shown = operator.ask("dead.show", json!({ "id": letters[0]["id"] })).await;
    assert_eq!((&shown["attempts"], shown["history"].as_array().unwrap().len()), (&json!(2), 1), "{shown}");
    assert_eq!(shown["history"][0]["operation"], json!(Uuid::from_u128(1)));
    assert_eq!(world.entry(id(1, 1)).await["state"], json!("kept"));

    let done = operator.redrive(json!({}), 2).await;
    assert_eq!(done["outcomes"], json!({ "redriven": 2 }), "{done}");
    assert_eq!(since(&subscriber, 1), [(1, 2), (1, 3), (2, 1)], "the interrupted run, then one run each");
    assert_eq!(world.letters().await.len(), 0);
    running.stop().await.unwrap();
}

/// A duplicate of an event that is being redriven does not disturb the redrive.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_duplicate_during_a_redrive_changes_nothing() {
    let world = World::start().await;
    let subscriber = Fault::new().rejecting();
    run_until_kept(&world, &subscriber, &[(1, 1)], 1).await.stop().await.unwrap();
    let (go_on, released) = tokio::sync::watch::channel(false);
    let waiting = subscriber.then(move |_| Act::Wait(released.clone())).patient();
    let replicas = [world.run(service(waiting.clone())).await, world.run(service(waiting.clone())).await];
    let operator = Operator::of(&world).await;
    let preview = operator.preview("redrive", json!({})).await;
    operator.ask("dead.redrive", Operator::order(&preview, 1)).await;
    waiting.until(2).await;
    // With this many copies, each replica receives some. The replica that runs the redrive postpones its own.
    for copy in 0..40 {
        world.publish(&crate::probe::happened(1, 1), id(1, 1), &format!("again-{copy}")).await;
    }
    world.until_open(39).await;
    assert_eq!(world.entry(id(1, 1)).await["state"], json!("claimed"));
    go_on.send_replace(true);
    world.until_acknowledged().await;
    assert_eq!(operator.until_ended(1).await["outcomes"], json!({ "redriven": 1 }));
    assert_eq!((world.letters().await.len(), waiting.notes().len()), (0, 2));
    assert_eq!(world.entry(id(1, 1)).await["state"], json!("settled"));
    for replica in replicas {
        replica.stop().await.unwrap();
    }
}

/// A parked delivery that is released automatically is retried like any other: a crash counts, and attempts are bounded.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_released_delivery_that_always_crashes_exhausts_its_retries() {
    let world = World::start().await;
    let subscriber = Fault::new().rejecting();
    run_until_kept(&world, &subscriber, &[(1, 1), (1, 2)], 2).await.stop().await.unwrap();
    let letters = world.entries("dead_probe").await;
    let head = letters.iter().find(|(key, _)| key.starts_with("dead.")).unwrap();
    world.purge("dead_probe", &head.0).await;
    for executions in 1..=3 {
        let doomed = Replica::start(&world, subscriber.then(|_| Act::Hang)).await;
        subscriber.until(1 + executions).await;
        drop(doomed);
    }
    let running = world.run(service(subscriber.clone())).await;
    let exhausted = testkit::wait::until("its retries to be exhausted", crate::world::PATIENCE, || async {
        match &world.letters().await[..] {
            [letter] if letter["reason"] == "attempts_exhausted" => Ok(letter.clone()),
            letters => Err(json!(letters).to_string()),
        }
    });
    assert_eq!(exhausted.await.unwrap()["state"], "dead");
    assert_eq!(since(&subscriber, 1), [(2, 1), (2, 2), (2, 3)], "the policy allows three");
    running.stop().await.unwrap();
}

/// Each crash interrupts every released delivery in flight. The last attempt of each runs alone, which identifies the cause.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crashing_delivery_does_not_exhaust_others_in_flight() {
    let world = World::start().await;
    let subscriber = Fault::new().rejecting();
    run_until_kept(&world, &subscriber, &[(1, 1), (1, 2), (2, 1), (2, 2)], 4).await.stop().await.unwrap();
    for (place, _) in world.entries("dead_probe").await.iter().filter(|(place, _)| place.starts_with("dead.")) {
        world.purge("dead_probe", place).await;
    }
    for notes in [4, 6] {
        let doomed = Replica::start(&world, subscriber.then(|_| Act::Hang)).await;
        subscriber.until(notes).await;
        drop(doomed);
    }
    let doomed = Replica::start(&world, subscriber.then(|_| Act::Hang)).await;
    subscriber.until(7).await;
    // Long enough for another poll.
    elapse(Duration::from_secs(2)).await;
    drop(doomed);
    assert_eq!(subscriber.notes().len(), 7, "the policy allows three, and the third runs alone");

    let running = world.run(service(subscriber.then(|_| Act::Done))).await;
    let exhausted = testkit::wait::until("the end of both", crate::world::PATIENCE, || async {
        match &world.letters().await[..] {
            [letter] if letter["reason"] == "attempts_exhausted" => Ok(letter["event_id"].clone()),
            letters => Err(json!(letters).to_string()),
        }
    });
    assert_eq!(exhausted.await.unwrap(), json!(subscriber.notes()[6].event_id));
    assert_eq!(subscriber.notes().len(), 8, "the other one was handled");
    running.stop().await.unwrap();
}

/// Sets up the state that a crash during a discard leaves behind.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_discard_is_finished_by_the_next_process() {
    let world = World::start().await;
    let subscriber = Fault::new().rejecting();
    let running = run_until_kept(&world, &subscriber, &[(1, 1), (1, 2), (2, 1)], 3).await;
    let operator = Operator::of(&world).await;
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
    until_left(&world, 0).await;
    assert_eq!(since(&subscriber, 2), [(2, 1)]);
    running.stop().await.unwrap();
}
