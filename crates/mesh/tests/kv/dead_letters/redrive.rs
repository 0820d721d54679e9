//! A redrive runs only the failed handler, once, in key order.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::StreamExt;
use mesh::{Failure, Handled, Kv, Received, Subscriber};
use serde_json::json;
use testkit::wait;
use tokio::sync::watch;
use uuid::Uuid;

use super::asking::Operator;
use super::{Fault, id, publish, reasons, run_until_kept, since, until_left};
use crate::lost_writes::{declare_memory, lose_memory, remember};
use crate::probe::{Act, Happened, SendNote, happened, service};
use crate::world::{PATIENCE, World, bucket, dead, inbox};

/// Another subscriber of the same event.
#[derive(Debug, Clone, Default)]
struct Witness(Arc<Mutex<u32>>);

impl Subscriber<Kv> for Witness {
    type Event = Happened;
    const NAME: &'static str = "witness";

    async fn handle(&self, _: &mut Kv, _: Received<Happened>) -> Result<Handled, Failure> {
        *self.0.lock().unwrap() += 1;
        Ok(Handled::NoEffect("watching"))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_failed_handler_runs_and_parked_events_follow_in_order() {
    let world = World::start().await;
    let (fault, witness) = (Fault::new(), Witness::default());
    let subscriber = fault.rejecting();
    let running = world.run(service(subscriber.clone()).subscribe(witness.clone())).await;
    publish(&world, &[(1, 1), (1, 2), (2, 7), (1, 3)]).await;
    world.until_acknowledged().await;
    let (before, seen) = (subscriber.notes().len(), *witness.0.lock().unwrap());

    let operator = Operator::of(&world).await;
    let mut kept = operator.letters(json!({ "key": Uuid::from_u128(1) })).await;
    kept.sort_by_key(|letter| letter["stream_sequence"].as_u64());
    assert_eq!(reasons(&kept), ["rejected", "behind", "behind"]);
    assert!([&kept[1]["attempts"], &kept[2]["attempts"]].iter().all(|attempts| **attempts == 0), "{kept:?}");
    let shown = operator.ask("dead.show", json!({ "id": kept[0]["id"] })).await;
    assert_eq!((&shown["behind_count"], &shown["can_be_redriven"]), (&json!(2), &json!(true)), "{shown}");
    assert_eq!(shown["payload_text"], json!({ "id": Uuid::from_u128(1), "n": 1 }).to_string());
    assert_eq!((&shown["service"], &shown["attempts"], &shown["state"]), (&json!("probe"), &json!(1), &json!("dead")));
    let second = operator.ask("dead.show", json!({ "id": kept[1]["id"] })).await;
    assert_eq!((&second["waits_for"], &second["behind"]), (&json!(id(1, 1)), &json!([id(1, 3)])));

    fault.fix();
    let preview = operator.preview("redrive", json!({ "reason": "rejected" })).await;
    assert_eq!((&preview["eligible"], &preview["included"]), (&json!(3), &json!(2)), "{preview}");
    let done = operator.redrive(json!({ "reason": "rejected" }), 1).await;
    assert_eq!((&done["state"], &done["outcomes"]), (&json!("finished"), &json!({ "redriven": 3 })), "{done}");
    assert_eq!(since(&subscriber, before), [(1, 2), (2, 1), (3, 1)], "parked events had no earlier attempt");
    assert_eq!(world.letters().await.len(), 0);
    assert_eq!(world.entry(id(1, 1)).await["state"], json!("settled"));
    assert_eq!(*witness.0.lock().unwrap(), seen, "the other subscriber does not run again");
    // A duplicate of a redriven event is ignored.
    world.publish(&happened(1, 1), id(1, 1), "again").await;
    world.until_acknowledged().await;
    assert_eq!(subscriber.notes().len(), before + 3);
    running.stop().await.unwrap();
}

/// Waits until two different processes each own an operation.
async fn until_two_own(world: &World) {
    let owned = wait::until("an operation for each replica", PATIENCE, || async {
        let entries = world.entries("dead_probe").await;
        let operations = entries.iter().filter(|(key, _)| key.starts_with("operation."));
        let mut owners: Vec<_> = operations.filter_map(|(_, operation)| operation["owner"].as_str()).collect();
        owners.dedup();
        if owners.len() == 2 { Ok(()) } else { Err(format!("{owners:?}")) }
    });
    owned.await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_replicas_redrive_the_same_dead_letters_once_each() {
    const KEYS: u128 = 15;
    let world = World::start().await;
    let fault = Fault::new();
    let events: Vec<(u128, u32)> = (1..=KEYS).flat_map(|key| [(key, 1), (key, 2)]).collect();
    let subscriber = fault.rejecting();
    run_until_kept(&world, &subscriber, &events, 30).await.stop().await.unwrap();
    let (go_on, released) = watch::channel(false);
    let patient = subscriber.then(move |_| Act::Wait(released.clone())).patient();
    let replicas = [world.run(service(patient.clone())).await, world.run(service(patient.clone())).await];
    let before = subscriber.notes().len();
    let operator = Operator::of(&world).await;
    let previews = [operator.preview("redrive", json!({})).await, operator.preview("redrive", json!({})).await];
    for (preview, operation) in previews.iter().zip(1..) {
        operator.ask("dead.redrive", Operator::order(preview, operation)).await;
    }
    // No dead letter is settled until both replicas are redriving.
    until_two_own(&world).await;
    go_on.send_replace(true);
    let mut redriven = 0;
    for operation in 1..=2 {
        let ended = operator.until_ended(operation).await;
        redriven += ended["outcomes"]["redriven"].as_i64().unwrap_or_default();
        assert!(ended["outcomes"]["failed"].is_null(), "{ended}");
    }
    until_left(&world, 0).await;
    assert_eq!(redriven, 30, "by one of the two operations each");
    let mut notes: Vec<_> = patient.notes()[before..].iter().map(|note| note.event_id).collect();
    for key in 1..=KEYS {
        let place = |n| notes.iter().position(|note| *note == id(key, n)).unwrap();
        assert!(place(1) < place(2), "in the order of the key");
    }
    notes.sort_unstable();
    notes.dedup();
    assert_eq!((notes.len(), patient.notes().len() - before), (30, 30), "no handler ran twice for a dead letter");
    for replica in replicas {
        replica.stop().await.unwrap();
    }
}

#[tokio::test]
async fn a_message_stored_in_parts_is_reassembled_and_fully_removed() {
    let world = World::start().await;
    let running = world.run(service(SendNote::always())).await;
    let mut raw = mesh::testing::message(&happened(1, 1), id(1, 1)).unwrap();
    raw.body = vec![b'x'; 300_000];
    world.publish_raw(&raw, "large").await;
    world.until_acknowledged().await;
    let has_parts = |entries: &[(String, serde_json::Value)]| entries.iter().any(|(key, _)| key.starts_with("part."));
    assert!(has_parts(&world.entries("dead_probe").await));
    let operator = Operator::of(&world).await;
    // The message still cannot be decoded.
    let ended = operator.redrive(json!({}), 1).await;
    assert_eq!(ended["outcomes"], json!({ "failed": 1 }), "{ended}");
    let letters = operator.letters(json!({ "state": "parked" })).await;
    let shown = operator.ask("dead.show", json!({ "id": letters[0]["id"] })).await;
    let text_bytes = shown["payload_text"].as_str().unwrap().len();
    assert_eq!(
        (&shown["payload_bytes"], text_bytes),
        (&json!(300_000), 128 * 1024),
        "the reply has the start of the payload"
    );
    assert_eq!((&shown["subject"], &shown["attempts"]), (&json!(raw.subject), &json!(2)));
    let settled = json!({ "state": "settled", "attempt": 2, "instance": Uuid::from_u128(9) });
    world.put("inbox_probe", &format!("send-note.{}", id(1, 1)), &settled).await;
    let done = operator.redrive(json!({}), 2).await;
    assert_eq!(done["outcomes"], json!({ "settled": 1 }), "{done}");
    assert!(world.letters().await.is_empty() && !has_parts(&world.entries("dead_probe").await));
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operation_is_rate_limited_and_can_be_stopped() {
    let world = World::start().await;
    let fault = Fault::new();
    let subscriber = fault.rejecting();
    let events: Vec<(u128, u32)> = (1..=6).map(|key| (key, 1)).collect();
    let running = run_until_kept(&world, &subscriber, &events, 6).await;
    let operator = Operator::of(&world).await;
    fault.fix();
    let preview = operator.preview("redrive", json!({})).await;
    let mut order = Operator::order(&preview, 1);
    order["rate_per_second"] = json!(1);
    operator.ask("dead.redrive", order).await;
    subscriber.until(8).await;
    let stop = json!({ "operation_id": Uuid::from_u128(1), "who": "kim" });
    let stopped = operator.ask("operation.stop", stop).await;
    assert_eq!((&stopped["state"], &stopped["stop_reason"]), (&json!("stopped"), &json!("stopped by kim")));
    crate::world::elapse(Duration::from_millis(2_500)).await;
    let done = subscriber.notes().len() - 6;
    assert!((2..=3).contains(&done), "{done} of 6: one each second, plus the one in flight at the stop");
    assert_eq!(world.letters().await.len(), 6 - done);
    running.stop().await.unwrap();
}

#[tokio::test]
async fn a_settled_dead_letter_is_removed_without_running_its_handler() {
    let world = World::start().await;
    let fault = Fault::new();
    let subscriber = fault.rejecting();
    let running = run_until_kept(&world, &subscriber, &[(1, 1), (1, 2)], 2).await;
    fault.fix();
    // The state that a crash leaves between settling a delivery and removing its dead letter.
    let settled = json!({ "state": "settled", "attempt": 2, "instance": Uuid::from_u128(9) });
    world.put("inbox_probe", &format!("send-note.{}", id(1, 1)), &settled).await;
    let operator = Operator::of(&world).await;
    let preview = operator.preview("redrive", json!({ "reason": "rejected" })).await;
    assert_eq!((&preview["eligible"], &preview["already_settled"]), (&json!(2), &json!(1)), "{preview}");
    let done = operator.redrive(json!({ "reason": "rejected" }), 1).await;
    assert_eq!(done["outcomes"], json!({ "redriven": 1, "settled": 1 }), "{done}");
    assert_eq!(since(&subscriber, 0), [(1, 1), (2, 1)]);
    assert_eq!(world.letters().await.len(), 0);
    running.stop().await.unwrap();
}

/// While a handler's dependency is unavailable, the redrive waits and uses no attempt.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outage_during_a_redrive_uses_no_attempt() {
    let world = World::start().await;
    let fault = Fault::new();
    let subscriber = fault.rejecting();
    run_until_kept(&world, &subscriber, &[(1, 1)], 1).await.stop().await.unwrap();
    let outages_left = Arc::new(Mutex::new(3));
    let flaky = subscriber.then(move |_| {
        let mut outages_left = outages_left.lock().unwrap();
        // The script is called twice for each run of the handler.
        *outages_left -= 1;
        if *outages_left >= 0 { Act::Outage } else { Act::Done }
    });
    let running = world.run(service(flaky.clone())).await;
    let done = Operator::of(&world).await.redrive(json!({}), 1).await;
    assert_eq!(done["outcomes"], json!({ "redriven": 1 }), "{done}");
    let attempts: Vec<u32> = since(&flaky, 1).into_iter().map(|(_, attempt)| attempt).collect();
    assert!(attempts.len() > 1 && attempts.iter().all(|attempt| *attempt == 2), "{attempts:?}");
    running.stop().await.unwrap();
}

#[tokio::test]
async fn a_dead_letter_whose_inbox_entry_expired_is_not_redriven() {
    let world = World::start().await;
    let running = run_until_kept(&world, &Fault::new().rejecting(), &[(1, 1), (1, 2)], 2).await;
    world.purge("inbox_probe", &format!("{}.{}", SendNote::NAME, id(1, 1))).await;
    let preview = Operator::of(&world).await.preview("redrive", json!({})).await;
    assert_eq!((&preview["eligible"], &preview["too_old"], &preview["blocked"]), (&json!(0), &json!(1), &json!(1)));
    assert_eq!(preview["token"], json!(null), "there is nothing to do");
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_redrive_reruns_if_its_settlement_survived_but_its_writes_did_not() {
    let world = World::declared(&[inbox(), dead(), bucket("memory", 0)]).await;
    run_until_kept(&world, &Fault::new().rejecting(), &[(1, 1)], 1).await.stop().await.unwrap();
    let (running, mut writes, go_on) = remember(&world).await;
    let operator = Operator::of(&world).await;
    tokio::select! {
        done = operator.redrive(json!({}), 1) => panic!("it ended while its handler waits: {done}"),
        written = writes.wait_for(|written| *written == 1) => drop(written.unwrap()),
    }
    // Simulates a settlement that was stored but not acknowledged, while the handler's writes cannot be verified.
    let mut settled = world.entry(id(1, 1)).await;
    settled["state"] = json!("settled");
    world.put("inbox_probe", &format!("send-note.{}", id(1, 1)), &settled).await;
    lose_memory(&world).await;
    world.nats.restart().await.unwrap();
    let client = world.jetstream().await.client();
    let mut lookups = client.subscribe("$JS.API.STREAM.MSG.GET.KV_memory_probe").await.unwrap();
    client.flush().await.unwrap();
    go_on.send_replace(true);
    // The second lookup belongs to a later try.
    for _ in 0..2 {
        tokio::time::timeout(PATIENCE, lookups.next()).await.unwrap().unwrap();
    }
    declare_memory(&world).await;
    until_left(&world, 0).await;
    assert_eq!(*writes.borrow(), 2);
    running.stop().await.unwrap();
}
