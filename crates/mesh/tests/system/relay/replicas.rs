//! Several relays share one outbox under load, and settle only the rows that they hold a lease on.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use sagamesh::testing::Running;
use sagamesh_testkit::wait::elapse;
use sagamesh_testkit::{Direction, Proxy, wait};
use serde_json::json;
use sqlx::PgPool;
use tokio::task::JoinHandle;

use crate::fixtures::order::{assert_ordered, ids_once};
use crate::fixtures::relays::{events, until_shares};
use crate::probe::service;
use crate::world::{PATIENCE, World, config, count, durable, execute, stream};

/// Commits batches of 100 events until `end` is set, and returns how many events it wrote. It pauses while more than 1,000
/// wait, so that a relay on a slow machine is loaded but not swamped.
fn write_on(writer: Arc<Running>, pool: PgPool, end: Arc<AtomicBool>) -> JoinHandle<usize> {
    tokio::spawn(async move {
        let mut written = 0;
        while !end.load(Ordering::Relaxed) {
            if count(&pool, "select count(*) from mesh.outbox").await > 1_000 {
                elapse(Duration::from_millis(20)).await;
                continue;
            }
            writer.publish(&events(written..written + 100)).await.unwrap();
            written += 100;
        }
        written as usize
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn relays_share_the_groups_under_load_and_publish_nothing_twice() {
    // A tiny duplicate window, so that the server would not hide an event that is published twice.
    let mut forgetful = stream();
    forgetful["duplicate_window"] = json!(100_000_000);
    let world = World::declared(&forgetful, &durable()).await;
    let writer = Arc::new(world.writer().await);
    let first = Running::start_relay(service(), world.config()).await.unwrap();
    until_shares(&world, &[16]).await;
    let end = Arc::new(AtomicBool::new(false));
    let writing = write_on(Arc::clone(&writer), world.pool().clone(), Arc::clone(&end));
    let second = Running::start_relay(service(), world.config()).await.unwrap();
    until_shares(&world, &[8, 8]).await;
    first.stop().await.unwrap();
    until_shares(&world, &[16]).await;
    end.store(true, Ordering::Relaxed);
    let written = writing.await.unwrap();
    world.until_published().await;
    let stored = world.stored().await;
    assert_eq!(ids_once(&stored).len(), written);
    assert_ordered(&stored);
    second.stop().await.unwrap();
    Arc::into_inner(writer).unwrap().stop().await.unwrap();
}

/// Its acknowledgements arrive after another relay has taken its groups.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_relay_that_lost_its_leases_settles_nothing() {
    let world = World::start().await;
    let proxy = Proxy::start(world.nats.address()).await.unwrap();
    let through = config(&world.database_url, &proxy.through(&world.nats.url()));
    let running = Running::start(service(), through).await.unwrap();
    running.publish(&events(0..1)).await.unwrap();
    world.until_published().await;
    proxy.blackhole(Direction::ToClient);
    running.publish(&events(1..31)).await.unwrap();
    wait::until("events on the stream", PATIENCE, || async {
        if world.stored().await.len() == 31 { Ok(()) } else { Err("not yet") }
    })
    .await
    .unwrap();
    // A lease of more than twice the usual length would count as expired.
    sqlx::query(
        "update mesh.outbox_lease
         set owner = gen_random_uuid(), epoch = epoch + 1, expires_at = clock_timestamp() + interval '17 s'",
    )
    .execute(world.pool())
    .await
    .unwrap();
    proxy.heal().await.unwrap();
    elapse(Duration::from_millis(1_500)).await;
    assert_eq!(world.count("select count(*) from mesh.outbox_sent").await, 1, "the rows are another relay's now");
    assert_eq!(world.count("select count(*) from mesh.outbox").await, 30);

    execute(world.pool(), "update mesh.outbox_lease set expires_at = now()").await;
    world.until_published().await;
    let stored = world.stored().await;
    assert_eq!(ids_once(&stored).len(), 31);
    running.stop().await.unwrap();
}
