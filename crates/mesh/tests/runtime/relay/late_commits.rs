//! `seq` is assigned before the commit. A row that commits late is still published, and an uncommitted one blocks nothing.

use std::time::Duration;

use mesh::clock::{Clock, System};
use mesh::testing::{Running, message};
use sqlx::{AssertSqlSafe, PgConnection};
use testkit::wait;
use tokio::time::Instant;
use uuid::Uuid;

use super::burst::{assert_ordered, ids_once};
use crate::probe::{Opened, service};
use crate::world::{PATIENCE, World, elapse};

/// Inserts an event as a service's commit does, in a transaction that stays open.
pub(super) async fn insert(connection: &mut PgConnection, id: Uuid) {
    let event = message(&Opened { id, n: 1 }, id).unwrap();
    let headers: Vec<_> = event.headers.iter().filter(|(name, _)| name != "ce-time" && name != "ce-sequence").collect();
    let bucket: i16 = event.subject.rsplit('.').next().unwrap().parse().unwrap();
    sqlx::query(
        "insert into mesh.outbox
             (bucket_group, event_id, subject, event_type, partition_key, key_version, headers, payload)
         values ($1, $2, $3, 'probe.opened.v1', $4, 1, $5, $6)",
    )
    .bind(bucket / 4)
    .bind(id)
    .bind(&event.subject)
    .bind(id.to_string())
    .bind(serde_json::to_string(&headers).unwrap())
    .bind(&event.body)
    .execute(connection)
    .await
    .unwrap();
}

#[tokio::test]
async fn a_late_commit_is_published_within_a_second() {
    let world = World::start().await;
    let running = world.run(service()).await;
    let mut late = world.pool().begin().await.unwrap();
    insert(&mut late, Uuid::from_u128(1)).await;
    for n in 2..200 {
        running.publish(&[Opened { id: Uuid::from_u128(n), n: 1 }]).await.unwrap();
    }
    world.until_published().await;
    // Long enough for the floor to rise past it, if the relay ignored the open transaction or, like other relays, waited only 3
    // s for a gap.
    elapse(Duration::from_secs(5)).await;
    late.commit().await.unwrap();
    let committed = System.now().as_offset();
    world.until_count("select count(*) from mesh.outbox_sent", 199).await;
    let took = world.stored_at(199).await - committed;
    assert!(took < Duration::from_secs(1), "published after {took}");
    let lowest: i64 = sqlx::query_scalar("select seq from mesh.outbox_sent where stream_sequence = 199")
        .fetch_one(world.pool())
        .await
        .unwrap();
    assert_eq!(lowest, 1, "the first sequence was drawn first and stored last");
    running.stop().await.unwrap();
}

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
    let mut delays = Vec::new();
    for n in 1..=20_u128 {
        let mut rolled_back = world.pool().begin().await.unwrap();
        insert(&mut rolled_back, Uuid::from_u128(1_000 + n)).await;
        rolled_back.rollback().await.unwrap();
        let published = Instant::now();
        running.publish(&[Opened { id: Uuid::from_u128(n), n: 1 }]).await.unwrap();
        world.until_published().await;
        delays.push(published.elapsed());
    }
    // A relay that waited for a gap would delay every round, and a stall of the machine delays one.
    delays.sort();
    assert!(delays[delays.len() / 2] < Duration::from_secs(1), "{delays:?}");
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

/// A claim that began at the first of 50 000 dead rows would read them all, each time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn claims_do_not_scan_old_dead_tuples() {
    let world = World::start().await;
    let mut pinned = world.pool().begin().await.unwrap();
    sqlx::raw_sql("set transaction isolation level repeatable read; select 1").execute(&mut *pinned).await.unwrap();
    let running = world.run(service()).await;
    for n in 0..16_u32 {
        let events: Vec<Opened> = (0..500).map(|key| Opened { id: Uuid::from_u128(key + 1), n }).collect();
        running.publish(&events).await.unwrap();
    }
    world.until_published().await;
    let per_scan = reads_per_scan(&world, &running).await;
    assert!(per_scan < 100, "{per_scan} index entries per scan");
    world.until_published().await;
    pinned.rollback().await.unwrap();
    running.stop().await.unwrap();
}

/// The index entries that a claim reads when the relay is idle. Statistics lag by up to ten seconds, so the first windows may
/// include the burst's own reads. A claim that starts too low reads too many in every window.
async fn reads_per_scan(world: &World, running: &Running) -> i64 {
    let mut per_scan = i64::MAX;
    let mut before = index_reads(world, 0).await;
    for n in 100..110 {
        running.publish(&[Opened { id: Uuid::from_u128(1), n }]).await.unwrap();
        let after = index_reads(world, before.scans + 500).await;
        per_scan = (after.tuples - before.tuples) / (after.scans - before.scans);
        if per_scan < 100 {
            break;
        }
        before = after;
    }
    per_scan
}

/// The scan statistics of the outbox's primary key.
struct IndexReads {
    scans: i64,
    tuples: i64,
}

/// The statistics, once they count at least `scans_min` scans. Sessions report them with a delay.
async fn index_reads(world: &World, scans_min: i64) -> IndexReads {
    wait::until("scans of the outbox", PATIENCE, || async {
        let (scans, tuples): (i64, i64) = sqlx::query_as(
            "select idx_scan, idx_tup_read from pg_stat_user_indexes where indexrelname = 'outbox_pkey'",
        )
        .fetch_one(world.pool())
        .await
        .unwrap();
        if scans >= scans_min { Ok(IndexReads { scans, tuples }) } else { Err(format!("{scans} scans")) }
    })
    .await
    .unwrap()
}
