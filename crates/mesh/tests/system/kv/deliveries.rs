//! The deliveries of a backlog are settled in batches.

use crate::fixtures::kv::probe::{always, service};
use crate::fixtures::kv::world::KvWorld;
use crate::fixtures::store::Store;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn inbox_writes_for_a_backlog_are_batched() {
    let world = KvWorld::start().await;
    Store::Buckets(&world).publish(&Vec::from_iter((1..=300).map(|key| (key, 0)))).await;
    let subscriber = always();
    let running = world.run(service(subscriber.clone())).await;
    world.until_acknowledged().await;
    running.stop().await.unwrap();
    assert_eq!(subscriber.entries().len(), 300);
    let entries = world.entries("inbox_probe").await;
    assert!(entries.len() == 300 && entries.iter().all(|(_, entry)| entry["state"] == "settled"), "{entries:?}");
    let mut in_batches = 0;
    for (key, _) in &entries {
        in_batches += u32::from(world.header("inbox_probe", key, "Nats-Batch-Id").await.is_some());
    }
    assert!(in_batches > 20, "{in_batches} of 300 settlements were batched");
}
