//! Redrives and discards take several writes, any of which may be the last before a crash or be lost.

use serde_json::json;
use uuid::Uuid;

use crate::fixtures::kv::letters::{rejecting, run_until_dead_lettered};
use crate::fixtures::kv::probe::{always, service};
use crate::fixtures::kv::world::KvWorld;
use crate::fixtures::operator::Operator;
use crate::fixtures::store::{Store, id};
use crate::probe::{Act, opened};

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
    let mut raw = sagamesh::testing::message(&opened(1, 1), id(1, 1)).unwrap();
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
