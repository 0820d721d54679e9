//! Parked deliveries are released automatically when their predecessor is resolved or their back-off ends.

use std::time::Duration;

use sagamesh_testkit::wait;
use sagamesh_testkit::wait::elapse;
use serde_json::json;
use tokio::sync::watch;
use uuid::Uuid;

use crate::fixtures::kv::letters::{reasons, rejecting, run_until_dead_lettered};
use crate::fixtures::kv::probe::{script, service};
use crate::fixtures::kv::world::{KvWorld, TWO_POLLS};
use crate::fixtures::operator::Operator;
use crate::fixtures::store::{Store, id};
use crate::probe::Act;
use crate::world::PATIENCE;

/// The state between the two writes that park a delivery: the dead letter exists, but not yet its inbox entry.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_parked_delivery_waits_for_its_inbox_entry() {
    let world = KvWorld::start().await;
    let subscriber = rejecting();
    let running = run_until_dead_lettered(&world, &subscriber, &[(1, 1), (1, 2)], 2).await;
    let mark = format!("send-note.{}", id(1, 2));
    let entry = world.entry(id(1, 2)).await;
    world.purge("inbox_probe", &mark).await;
    Operator::on(&world.nats).await.discard(json!({ "reason": "rejected" }), 1).await;
    elapse(TWO_POLLS).await;
    assert_eq!(reasons(&world.letters().await), ["behind"]);
    world.put("inbox_probe", &mark, &entry).await;
    Store::Buckets(&world).until_left(0).await;
    assert_eq!(subscriber.runs()[1..], [(2, 1)]);
    running.stop().await.unwrap();
}

/// A long back-off, as for a mail server whose mailbox is full today.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_back_off_parks_the_delivery_and_blocks_its_key() {
    let world = KvWorld::start().await;
    let subscriber = script(|received| if received.event.n == 1 { Act::Fail("no room") } else { Act::Answer })
        .waiting(Duration::from_secs(3_600));
    // Everything is acknowledged, so the broker's acknowledgement window is empty.
    let running = run_until_dead_lettered(&world, &subscriber, &[(1, 1), (1, 2), (2, 2)], 2).await;
    let letters = world.letters().await;
    assert_eq!(reasons(&letters), ["retrying", "behind"]);
    let wait = letters[0]["retry_after_millis"].as_u64().unwrap();
    assert!((1_800_000..=3_600_000).contains(&wait), "{wait}");
    elapse(TWO_POLLS).await;
    assert_eq!(subscriber.entries().len(), 2, "its time has not come");
    running.stop().await.unwrap();

    // Shorten the back-off, so that the test need not wait an hour.
    let entries = world.entries("dead_probe").await;
    let (place, letter) = entries.iter().find(|(_, letter)| letter["reason"] == "retrying").unwrap();
    let mut due = letter.clone();
    due["retry_after_millis"] = json!(1);
    world.put("dead_probe", place, &due).await;
    let running = world.run(service(subscriber.then(|_| Act::Answer))).await;
    Store::Buckets(&world).until_left(0).await;
    assert_eq!(subscriber.runs()[2..], [(1, 2), (2, 1)], "in order, and the attempt count continues");
    running.stop().await.unwrap();
}

/// If a restart reset the back-off, a service deployed every hour would never retry a mail with a two-hour back-off.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_back_off_is_not_reset_by_a_restart() {
    const WAIT: Duration = Duration::from_secs(5);
    let world = KvWorld::start().await;
    let subscriber = script(|_| Act::Fail("no room")).waiting(Duration::from_secs(3_600));
    run_until_dead_lettered(&world, &subscriber, &[(1, 1)], 1).await.stop().await.unwrap();
    let entries = world.entries("dead_probe").await;
    let (place, letter) = entries.iter().find(|(_, letter)| letter["reason"] == "retrying").unwrap();
    let mut shorter = letter.clone();
    shorter["retry_after_millis"] = json!(WAIT.as_secs() * 1_000);
    world.put("dead_probe", place, &shorter).await;

    // No process lives for as long as the back-off.
    let fixed = subscriber.then(|_| Act::Answer);
    wait::until("the retry", PATIENCE, || async {
        let running = world.run(service(fixed.clone())).await;
        elapse(TWO_POLLS).await;
        running.stop().await.unwrap();
        if world.letters().await.is_empty() { Ok(()) } else { Err("it still waits") }
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn at_most_eight_released_deliveries_run_at_once_in_key_order() {
    const KEYS: u128 = 10;
    let world = KvWorld::start().await;
    let events: Vec<(u128, u32)> = (1..=KEYS).flat_map(|key| [(key, 1), (key, 2), (key, 3)]).collect();
    let subscriber = rejecting();
    run_until_dead_lettered(&world, &subscriber, &events, events.len()).await.stop().await.unwrap();
    world.purge_dead().await;
    let (go_on, released) = watch::channel(false);
    let running = world.run(service(subscriber.then(move |_| Act::Wait(released.clone())).patient())).await;
    subscriber.until(10 + 8).await;
    elapse(TWO_POLLS).await;
    assert_eq!(subscriber.runs()[10..], [(2, 1); 8]);
    go_on.send_replace(true);
    Store::Buckets(&world).until_left(0).await;
    let notes: Vec<Uuid> = subscriber.entries()[10..].iter().map(|note| note.event_id).collect();
    assert_eq!(notes.len(), 20, "each once");
    for key in 1..=KEYS {
        let place = |n| notes.iter().position(|note| *note == id(key, n)).unwrap();
        assert!(place(2) < place(3), "in the order of the key");
    }
    running.stop().await.unwrap();
}

/// Unless they are parked, the failing events fill the consumer's acknowledgement window, and all deliveries stop.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_failures_than_the_ack_window_block_only_their_own_keys() {
    let world = KvWorld::start().await;
    let subscriber =
        script(|received| if received.event.n == 1 { Act::Fail("not yet") } else { Act::Answer }).waiting(2 * PATIENCE);
    let running = world.run(service(subscriber.clone())).await;
    let failing: Vec<_> = (1..=300).map(|key| (key, 1)).collect();
    Store::Buckets(&world).publish(&failing).await;
    Store::Buckets(&world).publish(&[(301, 2)]).await;
    wait::until("the event after them", PATIENCE, || async {
        let notes = subscriber.entries();
        if notes.iter().any(|note| note.n == 2) { Ok(()) } else { Err(format!("{} notes", notes.len())) }
    })
    .await
    .unwrap();
    running.stop().await.unwrap();
}
