//! Tests the query that reads the relay's next rows.

use sagamesh_testkit::TestDatabase;
use sqlx::postgres::PgPoolOptions;
use sqlx::{PgConnection, PgPool};
use time::OffsetDateTime;
use uuid::Uuid;

use super::*;
use crate::outbox::relay::settle::{Acknowledged, StreamIdentity, move_sent, stayed};
use crate::postgres::relay_pool::RELAY_PLANS;
use crate::postgres::schema;

async fn relay_pool(database: &TestDatabase) -> PgPool {
    let url: crate::base::config::DatabaseUrl = database.url().parse().unwrap();
    let options = url.connect_options("test").options(RELAY_PLANS);
    PgPoolOptions::new().max_connections(1).connect_with(options).await.unwrap()
}

/// The planner knows nothing about a fresh backlog, and what it guesses from the arrays is wrong.
#[tokio::test]
async fn a_round_reads_its_rows_and_not_the_backlog() {
    let database = schema::migrated().await;
    fill(&database, 50_000).await;
    round_reads_its_own_rows(&database).await;
}

/// The usual state of an outbox when the broker becomes unavailable: it has pages, but the statistics show them as empty.
#[tokio::test]
async fn a_backlog_is_not_read_whole_where_vacuum_found_the_outbox_empty() {
    let database = schema::migrated().await;
    fill(&database, 3_000).await;
    for statement in [
        "alter table mesh.outbox set (autovacuum_enabled = off), alter column seq restart",
        "delete from mesh.outbox",
        "vacuum analyze mesh.outbox, mesh.outbox_lease",
    ] {
        sqlx::query(statement).execute(database.pool()).await.unwrap();
    }
    fill(&database, 20_000).await;
    round_reads_its_own_rows(&database).await;
}

async fn fill(database: &TestDatabase, rows: i64) {
    sqlx::query(
        "insert into mesh.outbox (bucket_group, event_id, subject, event_type, partition_key, key_version, headers, payload)
         select 0, gen_random_uuid(), 'evt.a.b.v1.0', 'a.b.v1', 'key ' || n, 1, '[]', '{}' from generate_series(1, $1) n",
    )
    .bind(rows)
    .execute(database.pool())
    .await
    .unwrap();
}

async fn round_reads_its_own_rows(database: &TestDatabase) {
    let mut tx = relay_pool(database).await.begin().await.unwrap();
    let in_flight: Vec<i64> = (1..=1_000).collect();
    let held: Vec<String> = (0..50).map(|n| format!("held {n}")).collect();

    let range = Range { bucket_group: 0, epoch: 1, after: 0 };
    let rows = above(&mut *tx, &[range], &in_flight, &held, 100).await.unwrap();
    assert_eq!(rows.iter().map(|row| row.seq).collect::<Vec<_>>(), (1_001..=1_100).collect::<Vec<_>>());

    // The claim reads the rows in flight and the requested ones, but not the backlog.
    let read = rows_read(&mut tx).await;
    assert!(read <= 1_200, "{read} rows were read");

    // The same holds for the statements that find and move them.
    let owner = Uuid::from_u128(1);
    sqlx::query("update mesh.outbox_lease set owner = $1, epoch = 1").bind(owner).execute(&mut *tx).await.unwrap();
    let acknowledged = |row: &Row| {
        let Row { seq, event_id, epoch, .. } = *row;
        Acknowledged { bucket_group: 0, seq, event_id, epoch, stream_sequence: seq }
    };
    let acknowledged: Vec<Acknowledged> = rows.iter().map(acknowledged).collect();
    let identity = StreamIdentity { created: OffsetDateTime::UNIX_EPOCH };
    assert_eq!(stayed(&mut *tx, owner, identity, &acknowledged).await.unwrap().len(), 100);
    let to_find = rows_read(&mut tx).await - read;
    assert!(to_find <= 200, "{to_find} rows were read to find 100");
    assert_eq!(move_sent(&mut *tx, owner, identity, &acknowledged).await.unwrap(), 100);
    let to_move = rows_read(&mut tx).await - read - to_find;
    assert!(to_move <= 200, "{to_move} rows were read to move 100");
}

/// Rows of the outbox that this transaction has read so far, from the table or through its index.
async fn rows_read(tx: &mut PgConnection) -> i64 {
    sqlx::query_scalar(
        "select seq_tup_read + idx_tup_fetch from pg_stat_xact_user_tables where relid = 'mesh.outbox'::regclass",
    )
    .fetch_one(tx)
    .await
    .unwrap()
}

/// JIT compilation takes longer than any of the relay's statements, and the cost of a disabled plan type is enough to trigger it.
#[tokio::test]
async fn no_statement_is_jit_compiled() {
    let database = schema::migrated().await;
    let pool = relay_pool(&database).await;
    let plan: Vec<String> = sqlx::query_scalar("explain analyze select f from generate_series(1, 3) f order by f desc")
        .fetch_all(&pool)
        .await
        .unwrap();
    assert!(!plan.iter().any(|line| line.contains("JIT")), "{plan:#?}");
}
