//! The relay's floor rises past deleted rows, but never past an open transaction.

use std::time::Duration;

use sagamesh_testkit::wait;
use sagamesh_testkit::wait::elapse;
use uuid::Uuid;

use crate::fixtures::rows::insert;
use crate::probe::{Opened, service};
use crate::world::{PATIENCE, World};

#[tokio::test]
async fn a_commit_that_is_seconds_late_is_published() {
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
    world.until_count("select count(*) from mesh.outbox_sent", 199).await;
    let lowest: i64 = sqlx::query_scalar("select seq from mesh.outbox_sent where stream_sequence = 199")
        .fetch_one(world.pool())
        .await
        .unwrap();
    assert_eq!(lowest, 1, "the first sequence was drawn first and stored last");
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
    let per_scan = reads_per_scan(&world).await;
    assert!(per_scan < 100, "{per_scan} index entries per scan");
    world.until_published().await;
    pinned.rollback().await.unwrap();
    running.stop().await.unwrap();
}

/// The index entries that a claim reads when the relay is idle. Statistics lag by up to ten seconds, so the first windows may
/// include the burst's own reads. A claim that starts too low reads too many in every window.
async fn reads_per_scan(world: &World) -> i64 {
    let mut per_scan = i64::MAX;
    let mut before = index_reads(world, 0).await;
    for _ in 0..10 {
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
        // A relay rests while its outbox is known to be empty. Unlike an event, a gap in the sequence adds no row to read.
        sqlx::raw_sql("select nextval('mesh.outbox_seq_seq')").execute(world.pool()).await.unwrap();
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
