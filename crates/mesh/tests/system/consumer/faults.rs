//! When servers or replicas are killed under load, no event is lost or handled twice, and an outage uses no attempt.

use std::time::Duration;

use sagamesh_testkit::{Postgres, PostgresOptions, wait};
use uuid::Uuid;

use crate::crash::Replica;
use crate::probe::{Act, AnswerOpened, Opened, service};
use crate::world::{PATIENCE, World};

fn events(range: std::ops::Range<u32>) -> Vec<Opened> {
    range.map(|n| Opened { id: Uuid::from_u128(u128::from(n % 200) + 1), n }).collect()
}

/// A handler that takes a few milliseconds.
fn lingering() -> AnswerOpened {
    AnswerOpened::script(|_| Act::Linger(Duration::from_millis(4)))
}

pub(super) async fn until_entered(subscriber: &AnswerOpened, least: usize) {
    wait::until("a part of the load", PATIENCE, || async {
        match subscriber.entries().len() {
            entered if entered >= least => Ok(()),
            entered => Err(format!("{entered} entered")),
        }
    })
    .await
    .unwrap();
}

/// Asserts that every event had exactly one effect.
pub(super) async fn assert_one_effect_each(world: &World, expected: i64) {
    assert_eq!(world.count("select count(*) from effect").await, expected);
    assert_eq!(world.count("select count(distinct n) from effect").await, expected);
    assert_eq!(world.count("select count(*) from mesh.dead_letter").await, 0);
    // A handled but unacknowledged event is redelivered and counted; its count is removed once it proves a duplicate.
    world.until_count("select count(*) from mesh.delivery_attempt", 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killing_the_database_under_load_loses_no_event_and_uses_no_attempt() {
    let postgres = Postgres::start(PostgresOptions::new().without_fsync()).await.unwrap();
    let world = World::on(&postgres).await;
    let subscriber = lingering();
    let running = world.run(service().subscribe(subscriber.clone())).await;
    running.publish(&events(0..600)).await.unwrap();
    for part in [100, 300] {
        until_entered(&subscriber, part).await;
        postgres.kill9().await;
        postgres.restart().await.unwrap();
    }
    wait::until("all effects", PATIENCE, || async {
        match sqlx::query_scalar::<_, i64>("select count(*) from effect").fetch_one(world.pool()).await {
            Ok(600) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await
    .unwrap();
    assert_one_effect_each(&world, 600).await;
    assert!(subscriber.entries().iter().all(|entry| entry.attempt == 1), "an outage uses no attempt");
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killing_nats_under_load_loses_no_event() {
    let world = World::start().await;
    let subscriber = lingering();
    let running = world.run(service().subscribe(subscriber.clone())).await;
    running.publish(&events(0..600)).await.unwrap();
    for part in [100, 300] {
        until_entered(&subscriber, part).await;
        world.nats.kill9().await;
        world.nats.restart().await.unwrap();
    }
    world.until_count("select count(*) from effect", 600).await;
    assert_one_effect_each(&world, 600).await;
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_replica_handles_the_events_of_one_that_crashes() {
    let world = World::start().await;
    let crashing = lingering();
    let surviving = lingering();
    let replica = Replica::start(service().subscribe(crashing.clone()), world.config()).await;
    let running = world.run(service().subscribe(surviving.clone())).await;
    running.publish(&events(0..600)).await.unwrap();
    until_entered(&crashing, 100).await;
    replica.crash();
    // Its in-flight messages are redelivered after `ack_wait`, 10 s.
    world.until_count("select count(*) from effect", 600).await;
    assert_one_effect_each(&world, 600).await;
    running.stop().await.unwrap();
}
