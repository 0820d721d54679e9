//! Tests the relay's reading of the outbox.

use sagamesh_testkit::{PostgresOptions, TestDatabase, wait};
use sqlx::migrate::Migrator;
use sqlx::{Executor, PgPool, Postgres};

use super::*;
use crate::postgres::schema;

const ROUND: i64 = BATCH_MAX as i64;

/// A reader that holds group 0 of a new outbox.
async fn reader() -> (TestDatabase, Reader) {
    let database = schema::migrated().await;
    let reader = reader_of(database.pool());
    (database, reader)
}

fn reader_of(pool: &PgPool) -> Reader {
    let mut reader = Reader::new(RelayPool::of(pool.clone()));
    reader.set_leases(&[Lease { bucket_group: 0, epoch: 1 }]);
    reader
}

/// Inserts events into group 0; the first gets the next `seq`.
async fn insert(connection: impl Executor<'_, Database = Postgres>, events: i64) {
    sqlx::query(
        "insert into mesh.outbox (bucket_group, event_id, subject, event_type, partition_key, key_version, headers, payload)
         select 0, gen_random_uuid(), 'evt.a.b.v1.0', 'a.b.v1', 'key ' || n, 1, '[]', '{}' from generate_series(1, $1) n",
    )
    .bind(events)
    .execute(connection)
    .await
    .unwrap();
}

/// Advances the floors as far as can be proven now. A proof that waits for writers takes two rounds.
async fn prove(reader: &mut Reader) {
    look(reader).await;
    look(reader).await;
}

async fn look(reader: &mut Reader) {
    reader.floors_seen -= FLOOR_AT_LEAST_EVERY;
    reader.advance_floors().await.unwrap();
}

async fn claimed(reader: &mut Reader) -> Vec<i64> {
    reader.claim().await.unwrap().iter().map(|row| row.seq).collect()
}

#[tokio::test]
async fn a_row_that_commits_late_is_read_although_later_ones_are_in_flight() {
    let (database, mut reader) = reader().await;
    let mut late = database.pool().begin().await.unwrap();
    insert(&mut *late, 1).await;
    insert(database.pool(), 2).await;
    prove(&mut reader).await;
    assert_eq!(claimed(&mut reader).await, [2, 3]);
    prove(&mut reader).await;
    assert_eq!(claimed(&mut reader).await, Vec::<i64>::new(), "the first is not committed");
    late.commit().await.unwrap();
    // Now everything is proven up to 3, but nothing was read since.
    prove(&mut reader).await;
    assert_eq!(claimed(&mut reader).await, [1]);
}

#[tokio::test]
async fn proven_rows_in_flight_are_not_scanned_again() {
    let (database, mut reader) = reader().await;
    insert(database.pool(), 3 * ROUND).await;
    prove(&mut reader).await;
    assert_eq!(claimed(&mut reader).await, (1..=ROUND).collect::<Vec<_>>());
    // Settle the rows without moving them, to show that the next claim does not read them again.
    reader.settled(1..=ROUND);
    assert_eq!(claimed(&mut reader).await, (ROUND + 1..=2 * ROUND).collect::<Vec<_>>());
    assert_eq!(reader.groups[0].range().after, 2 * ROUND);
    assert_eq!(reader.in_flight_in_claim_range(), Vec::<i64>::new());
}

#[tokio::test]
async fn a_row_that_is_given_back_is_read_again_before_later_ones() {
    let (database, mut reader) = reader().await;
    insert(database.pool(), 2 * ROUND).await;
    prove(&mut reader).await;
    claimed(&mut reader).await;
    reader.give_back([7]);
    let next = claimed(&mut reader).await;
    assert_eq!(next[..2], [7, ROUND + 1]);
}

#[tokio::test]
async fn the_rows_of_a_key_that_was_held_are_read_when_it_is_free() {
    let (database, mut reader) = reader().await;
    insert(database.pool(), 3).await;
    prove(&mut reader).await;
    assert!(!reader.blocked.set_dead(["key 2".to_owned()]));
    assert_eq!(claimed(&mut reader).await, [1, 3]);
    reader.set_dead_keys(Vec::new());
    assert_eq!(claimed(&mut reader).await, [2]);
    // The same holds for a key whose back-off ends, of which the reader is not notified.
    insert(database.pool(), 2).await;
    prove(&mut reader).await;
    reader.blocked.failed("key 1", Instant::now() + Duration::from_hours(1), 1.0);
    assert_eq!(claimed(&mut reader).await, [5]);
    reader.blocked.stored("key 1");
    assert_eq!(claimed(&mut reader).await, [4]);
}

/// The server recovers with its old start time, and its sequence resumes from the last flushed value.
#[tokio::test]
async fn a_floor_from_before_a_server_crash_hides_no_rows() {
    let options = PostgresOptions::new().setting("wal_writer_delay", "10s");
    let postgres = sagamesh_testkit::Postgres::start(options).await.unwrap();
    postgres.create_role_database("mesh", "mesh").await.unwrap();
    let url = postgres.url_for("mesh", "mesh");
    schema::migrate(&url.parse::<sqlx::postgres::PgConnectOptions>().unwrap(), &Migrator::DEFAULT).await.unwrap();
    let pool = PgPool::connect(&url).await.unwrap();
    let mut reader = reader_of(&pool);
    let mut lost = pool.begin().await.unwrap();
    insert(&mut *lost, 500).await;
    prove(&mut reader).await;

    let session: i32 = sqlx::query_scalar("select pg_backend_pid()").fetch_one(&mut *lost).await.unwrap();
    let session = rustix::process::Pid::from_raw(session).unwrap();
    rustix::process::kill_process(session, rustix::process::Signal::KILL).unwrap();
    drop(lost);
    // The reader's session ends shortly, with all the others.
    while reader.claim().await.is_ok() {}
    let recovered = || async { pool.acquire().await.map(drop).map_err(|error| error.to_string()) };
    wait::until("the recovery of the server", Duration::from_secs(60), recovered).await.unwrap();
    // The writer that the proof was waiting for is gone.
    look(&mut reader).await;
    insert(&pool, 600).await;
    prove(&mut reader).await;
    // They are numbered from 1 again, unless the server had the time to flush its log before the crash.
    let stored: Vec<i64> =
        sqlx::query_scalar("select seq from mesh.outbox order by seq").fetch_all(&pool).await.unwrap();
    assert_eq!(stored.len(), 600);
    assert_eq!(claimed(&mut reader).await, stored);
}
