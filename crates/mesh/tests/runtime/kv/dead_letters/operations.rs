//! Redrives and discards take several writes, any of which may be the last before a crash or be lost.

use futures_util::StreamExt;
use serde_json::json;
use uuid::Uuid;

use super::{rejecting, run_until_dead_lettered};
use crate::dead_letters::asking::Operator;
use crate::dead_letters::store::{Store, id};
use crate::kv::lost_writes::{declare_memory, lose_memory, remember};
use crate::kv::probe::{always, service};
use crate::kv::world::{KvWorld, bucket, dead, inbox};
use crate::probe::{Act, opened};
use crate::world::PATIENCE;

/// A process can crash while it moves a dead letter from its `parked.` key to its `dead.` key.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stale_copy_of_a_discarded_dead_letter_does_not_block_its_key() {
    let world = KvWorld::start().await;
    let subscriber = rejecting();
    let running = run_until_dead_lettered(&world, &subscriber, &[(1, 1)], 1).await;
    let (place, letter) =
        world.entries("dead_probe").await.into_iter().find(|(key, _)| key.starts_with("dead.")).unwrap();
    world.put("dead_probe", &place.replacen("dead.", "parked.", 1), &letter).await;
    world.put("dead_probe", &place, &letter).await;
    let done = Operator::on(&world.nats).await.discard(json!({ "reason": "rejected" }), 1).await;
    assert_eq!(done["outcomes"], json!({ "discarded": 1 }), "{done}");
    Store::Buckets(&world).deliver(&[(1, 2)]).await;
    assert_eq!((&subscriber.runs()[1..], world.letters().await.len()), (&[(2, 1)][..], 0));
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_discard_during_a_redrive_skips_the_running_dead_letter() {
    let world = KvWorld::start().await;
    let rejecting = rejecting();
    let first = run_until_dead_lettered(&world, &rejecting, &[(1, 1), (2, 1)], 2).await;
    first.stop().await.unwrap();
    let (go, released) = tokio::sync::watch::channel(false);
    let subscriber = rejecting.then(move |_| Act::Wait(released.clone())).patient();
    let replicas = [world.run(service(subscriber.clone())).await, world.run(service(subscriber.clone())).await];
    let operator = Operator::on(&world.nats).await;
    operator.start_redrive(json!({}), 1).await;
    subscriber.until(3).await;

    let done = operator.discard(json!({}), 2).await;
    assert_eq!(done["outcomes"], json!({ "discarded": 1, "refused": 1 }), "{done}");
    assert_eq!(done["troubles"][0]["detail"], "its handler is running");
    go.send_replace(true);
    let ended = operator.until_ended(1).await;
    assert_eq!(ended["outcomes"], json!({ "redriven": 1, "refused": 1 }), "{ended}");
    assert_eq!(subscriber.entries()[2..].iter().map(|note| note.event_id).collect::<Vec<_>>(), [id(1, 1)]);
    for replica in replicas {
        replica.stop().await.unwrap();
    }
}

#[tokio::test]
async fn a_message_stored_in_parts_is_reassembled_and_fully_removed() {
    let world = KvWorld::start().await;
    let running = world.run(service(always())).await;
    let mut raw = mesh::testing::message(&opened(1, 1), id(1, 1)).unwrap();
    raw.body = vec![b'x'; 300_000];
    world.publish_raw(&raw, "large").await;
    world.until_acknowledged().await;
    let has_parts = |entries: &[(String, serde_json::Value)]| entries.iter().any(|(key, _)| key.starts_with("part."));
    assert!(has_parts(&world.entries("dead_probe").await));
    let operator = Operator::on(&world.nats).await;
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

#[tokio::test]
async fn a_settled_dead_letter_is_removed_without_running_its_handler() {
    let world = KvWorld::start().await;
    let subscriber = rejecting();
    let running = run_until_dead_lettered(&world, &subscriber, &[(1, 1), (1, 2)], 2).await;
    // The state that a crash leaves between settling a delivery and removing its dead letter.
    let settled = json!({ "state": "settled", "attempt": 2, "instance": Uuid::from_u128(9) });
    world.put("inbox_probe", &format!("send-note.{}", id(1, 1)), &settled).await;
    let operator = Operator::on(&world.nats).await;
    let preview = operator.preview("redrive", json!({ "reason": "rejected" })).await;
    assert_eq!((&preview["eligible"], &preview["already_settled"]), (&json!(2), &json!(1)), "{preview}");
    let done = operator.redrive(json!({ "reason": "rejected" }), 1).await;
    assert_eq!(done["outcomes"], json!({ "redriven": 1, "settled": 1 }), "{done}");
    assert_eq!(subscriber.runs(), [(1, 1), (2, 1)]);
    assert_eq!(world.letters().await.len(), 0);
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_redrive_reruns_if_its_settlement_survived_but_its_writes_did_not() {
    let world = KvWorld::declared(&[inbox(), dead(), bucket("memory", 0)]).await;
    run_until_dead_lettered(&world, &rejecting(), &[(1, 1)], 1).await.stop().await.unwrap();
    let (running, mut writes, go_on) = remember(&world).await;
    let operator = Operator::on(&world.nats).await;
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
    Store::Buckets(&world).until_left(0).await;
    assert_eq!(*writes.borrow(), 2);
    running.stop().await.unwrap();
}
