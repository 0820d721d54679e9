//! A redrive runs its handler again if the broker has lost the handler's writes.

use futures_util::StreamExt;
use serde_json::json;

use crate::fixtures::kv::letters::{rejecting, run_until_dead_lettered};
use crate::fixtures::kv::world::{KvWorld, bucket, dead, inbox};
use crate::fixtures::operator::Operator;
use crate::fixtures::store::{Store, id};
use crate::kv::lost_writes::{declare_memory, lose_memory, remember};
use crate::world::PATIENCE;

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
