//! `seq` is assigned before the commit. A row that commits late is still published, and an uncommitted one blocks nothing.

use async_nats::jetstream;
use sagamesh_testkit::wait;
use sqlx::AssertSqlSafe;
use uuid::Uuid;

use crate::fixtures::order::{assert_ordered, ids_once};
use crate::fixtures::rows::insert;
use crate::probe::{opened, service};
use crate::world::{PATIENCE, Stored, World};

async fn until_stored(jetstream: &jetstream::Context, messages: u64) {
    let stream = jetstream.get_stream_no_info(sagamesh::STREAM).await.unwrap();
    wait::until("messages on the stream", PATIENCE, || async {
        let stored = stream.get_info().await.unwrap().state.messages;
        if stored == messages { Ok(()) } else { Err(format!("{stored} instead of {messages}")) }
    })
    .await
    .unwrap();
}

/// The transactions commit in the reverse order of their sequences, so each one is late, and all but the last leave a gap.
#[tokio::test]
async fn each_commit_is_published_while_the_older_transactions_are_still_open() {
    let world = World::start().await;
    let running = world.run(service()).await;
    let jetstream = world.jetstream().await;
    // One bucket group, because the relay reads each group from a floor of its own.
    let ids = (1..).map(Uuid::from_u128).filter(|id| envelope::bucket(&id.to_string()) < 4);
    let mut open = Vec::new();
    for id in ids.take(4) {
        let mut tx = world.pool().begin().await.unwrap();
        insert(&mut tx, id).await;
        open.push((id, tx));
    }
    let mut committed = Vec::new();
    while let Some((id, tx)) = open.pop() {
        tx.commit().await.unwrap();
        committed.push(id);
        until_stored(&jetstream, committed.len() as u64).await;
    }
    assert_eq!(Vec::from_iter(world.stored().await.iter().map(Stored::id)), committed);
    running.stop().await.unwrap();
}

/// Each event is published while the idle transactions are still open.
#[tokio::test]
async fn rollbacks_and_unrelated_idle_transactions_do_not_block_the_relay() {
    let world = World::start().await;
    let running = world.run(service()).await;
    // One idle session has written another table. Another has read the outbox, and holds an old snapshot.
    let mut writer = world.pool().begin().await.unwrap();
    sqlx::query("insert into effect (event_id, key, n) values (gen_random_uuid(), gen_random_uuid(), 0)")
        .execute(&mut *writer)
        .await
        .unwrap();
    let mut reader = world.pool().begin().await.unwrap();
    sqlx::raw_sql("set transaction isolation level repeatable read; select count(*) from mesh.outbox")
        .execute(&mut *reader)
        .await
        .unwrap();
    let jetstream = world.jetstream().await;
    for n in 1..=20_u64 {
        let mut rolled_back = world.pool().begin().await.unwrap();
        insert(&mut rolled_back, Uuid::from_u64_pair(1, n)).await;
        rolled_back.rollback().await.unwrap();
        running.publish(&[opened(n.into(), 1)]).await.unwrap();
        until_stored(&jetstream, n).await;
    }
    assert_eq!(ids_once(&world.stored().await).len(), 20);
    writer.rollback().await.unwrap();
    reader.rollback().await.unwrap();
    running.stop().await.unwrap();
}

/// Sixteen writers commit up to 60 ms after their sequences are assigned, and some roll back. The relay keeps up, so its floor
/// rises continuously.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_event_is_missed_however_late_its_commit() {
    let world = World::start().await;
    let running = world.run(service()).await;
    let writers = (0..16_u128).map(|task| {
        let pool = world.pool().clone();
        tokio::spawn(async move {
            let mut committed = Vec::new();
            for round in 0..60_u128 {
                let id = Uuid::from_u128(task * 1_000 + round + 1);
                let mut tx = pool.begin().await.unwrap();
                insert(&mut tx, id).await;
                let delay = (task * 7 + round * 13) % 60;
                let sleep = format!("select pg_sleep({}::float8 / 1000)", if delay < 30 { 0 } else { delay });
                sqlx::raw_sql(AssertSqlSafe(sleep)).execute(&mut *tx).await.unwrap();
                if (task + round) % 9 == 0 {
                    tx.rollback().await.unwrap();
                } else {
                    tx.commit().await.unwrap();
                    committed.push(id);
                }
            }
            committed
        })
    });
    let committed = futures_util::future::join_all(writers).await;
    let committed = committed.into_iter().flat_map(Result::unwrap).collect();
    world.until_published().await;
    let stored = world.stored().await;
    assert_eq!(ids_once(&stored), committed);
    assert_ordered(&stored);
    running.stop().await.unwrap();
}
