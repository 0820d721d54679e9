//! While NATS is stopped, killed or unresponsive, committed events wait, and are published when it returns.

use std::sync::Arc;
use std::time::Duration;

use sagamesh::testing::Running;
use sagamesh_testkit::wait::elapse;
use sagamesh_testkit::{Direction, Proxy, wait};
use uuid::Uuid;

use crate::fixtures::order::{assert_ordered, ids_once};
use crate::probe::{Opened, service};
use crate::world::{PATIENCE, World, config};

/// Events spread over twenty keys, so that each key has many in every round.
fn events(rounds: std::ops::Range<u32>) -> Vec<Opened> {
    rounds.map(|n| Opened { id: Uuid::from_u128(u128::from(n % 20) + 1), n }).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killing_nats_during_a_burst_loses_and_reorders_no_event() {
    let world = World::start().await;
    let writer = world.writer().await;
    for start in (0..6_000).step_by(1_000) {
        writer.publish(&events(start..start + 1_000)).await.unwrap();
    }
    let running = world.run(service()).await;
    for kills in 1..=3_i64 {
        wait::until("a part of the burst", PATIENCE, || async {
            match world.count("select count(*) from mesh.outbox_sent").await {
                sent if sent > kills * 1_000 => Ok(()),
                sent => Err(sent),
            }
        })
        .await
        .unwrap();
        world.nats.kill9().await;
        world.nats.restart().await.unwrap();
    }
    world.until_published().await;
    let stored = world.stored().await;
    assert_eq!(ids_once(&stored).len(), 6_000);
    assert_ordered(&stored);
    running.stop().await.unwrap();
    writer.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_transaction_is_open_while_nats_does_not_answer() {
    let world = World::start().await;
    let proxy = Proxy::start(world.nats.address()).await.unwrap();
    let through = config(&world.database_url, &proxy.through(&world.nats.url()));
    let running = Arc::new(Running::start(service(), through).await.unwrap());
    running.publish(&events(0..20)).await.unwrap();
    world.until_published().await;
    proxy.blackhole(Direction::ToClient);
    running.publish(&events(20..120)).await.unwrap();
    // Every transaction is briefly idle between statements. One that waits for NATS stays idle while this process commits others.
    let idle = async || -> Vec<String> {
        let select = "select concat_ws(' ', application_name, pid, state_change, query) from pg_stat_activity
                      where datname = current_database() and application_name like 'probe %'
                        and state like 'idle in transaction%'";
        sqlx::query_scalar(select).fetch_all(world.pool()).await.unwrap()
    };
    for first in [120, 130, 140] {
        let before = idle().await;
        for n in first..first + 10 {
            running.publish(&events(n..n + 1)).await.unwrap();
            elapse(Duration::from_millis(100)).await;
        }
        let mut still = idle().await;
        still.retain(|transaction| before.contains(transaction));
        assert!(still.is_empty(), "{still:?}");
    }
    assert_eq!(world.count("select count(*) from mesh.outbox").await, 130);
    proxy.heal().await.unwrap();
    world.until_published().await;
    let stored = world.stored().await;
    assert_eq!(ids_once(&stored).len(), 150);
    assert_ordered(&stored);
    Arc::into_inner(running).unwrap().stop().await.unwrap();
}
