//! A released delivery that is slow holds up nothing else.

use serde_json::json;
use tokio::sync::watch;
use uuid::Uuid;

use crate::fixtures::kv::letters::run_until_dead_lettered;
use crate::fixtures::kv::probe::script;
use crate::fixtures::kv::world::KvWorld;
use crate::fixtures::operator::Operator;
use crate::fixtures::store::{Store, id};
use crate::probe::Act;

/// A slow handler, like one that sends mail to a server that stalls for minutes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_released_delivery_blocks_neither_other_keys_nor_operations() {
    let world = KvWorld::start().await;
    let (go_on, released) = watch::channel(false);
    let subscriber = script(move |received| match (received.event.id.as_u128(), received.event.n) {
        (_, 1) if received.attempt == 1 => Act::Reject,
        (1, _) => Act::Wait(released.clone()),
        _ => Act::Answer,
    });
    let subscriber = subscriber.patient();
    let running = run_until_dead_lettered(&world, &subscriber, &[(1, 1), (1, 2), (2, 1), (2, 2), (3, 1)], 5).await;
    let operator = Operator::on(&world.nats).await;
    let rejected = |key| json!({ "reason": "rejected", "key": Uuid::from_u128(key) });
    operator.discard(rejected(1), 1).await;
    subscriber.until(4).await;
    operator.discard(rejected(2), 2).await;
    Store::Buckets(&world).until_left(2).await;
    assert_eq!(operator.redrive(rejected(3), 3).await["outcomes"], json!({ "redriven": 1 }));
    let left = world.letters().await;
    assert_eq!((left.len(), &left[0]["event_id"]), (1, &json!(id(1, 2))), "the slow delivery is still running");
    go_on.send_replace(true);
    Store::Buckets(&world).until_left(0).await;
    assert_eq!(subscriber.entries().len(), 6, "each once, and one that was redriven");
    running.stop().await.unwrap();
}
