//! Tests the gauges of the outbox and the dead letters.

use sagamesh_testkit::wait;

use super::*;
use crate::postgres::schema;

/// The gauges, once their query has beaten its timeout.
async fn measured(pool: &PgPool) -> Gauges {
    wait::until("the gauges", Duration::from_secs(60), || gauges(pool)).await.unwrap()
}

/// A long lock on the outbox must time the query out, or the process would be considered dead.
#[tokio::test]
async fn a_locked_outbox_times_out() {
    let database = schema::migrated().await;
    let mut held = database.pool().begin().await.unwrap();
    sqlx::query("lock table mesh.outbox in access exclusive mode").execute(&mut *held).await.unwrap();
    let error = gauges(database.pool()).await.unwrap_err();
    assert_eq!(error.as_database_error().unwrap().code().as_deref(), Some("57014"));
    held.rollback().await.unwrap();
    assert_eq!(measured(database.pool()).await.pending, 0);
}

#[tokio::test]
async fn a_large_backlog_is_estimated_and_a_small_one_is_counted() {
    let database = schema::migrated().await;
    // 10,000 pages of twelve rows, which are quicker to write without the log.
    sqlx::raw_sql(
        "alter table mesh.outbox set unlogged;
         insert into mesh.outbox (bucket_group, event_id, subject, event_type, partition_key, key_version, headers, payload)
         select n % 16, gen_random_uuid(), 's', 't', 'key', n, repeat(' ', 550), '' from generate_series(1, 120000) n",
    )
    .execute(database.pool())
    .await
    .unwrap();
    let mut tx = database.pool().begin().await.unwrap();
    let estimate = pending(&mut tx).await.unwrap();
    assert!((108_000..132_000).contains(&estimate), "{estimate}");
    let read = "select seq_tup_read + idx_tup_fetch from pg_stat_xact_user_tables where relname = 'outbox'";
    let read: i64 = sqlx::query_scalar(read).fetch_one(&mut *tx).await.unwrap();
    assert!((1..40_000).contains(&read), "{read} rows were read");
    assert_eq!(pending(&mut tx).await.unwrap(), estimate);

    sqlx::query("delete from mesh.outbox where key_version > 7").execute(&mut *tx).await.unwrap();
    assert_eq!(pending(&mut tx).await.unwrap(), 7);
}

/// A mailbox that is full for a day must not page an operator.
#[tokio::test]
async fn automatically_retried_dead_letters_are_counted_separately() {
    let database = schema::migrated().await;
    sqlx::raw_sql(
        "insert into mesh.dead_letter (subscriber, event_id, event_type, partition_key, state, reason, detail, attempts, subject,
                                       headers, payload, stream_sequence, build, discarded_at)
         select 's', gen_random_uuid(), 't', 'k', state, reason, '', 1, 's', '[]', '', 1, 'b',
                case when state = 'discarded' then now() end
         from (values ('parked', 'retrying'), ('parked', 'retrying'), ('parked', 'behind'), ('parked', 'newer_version'),
                      ('dead', 'rejected'), ('dead', 'attempts_exhausted'), ('discarded', 'behind')) kept (state, reason)",
    )
    .execute(database.pool())
    .await
    .unwrap();
    let gauges = measured(database.pool()).await;
    assert_eq!((gauges.parked, gauges.going_on, gauges.dead), (1, 3, 2));
}

/// The failed event has its own gauge, and the age of the rows behind it would mask a stalled relay.
#[tokio::test]
async fn rows_blocked_by_a_failed_event_are_not_overdue() {
    let database = schema::migrated().await;
    sqlx::raw_sql(
        "insert into mesh.outbox_dead (bucket_group, seq, event_id, subject, event_type, partition_key, key_version, headers,
                                       payload, occurred_at, created_at, attempts, error)
         values (0, 1, gen_random_uuid(), 's', 't', 'given up', 1, '[]', '', now(), now(), 10, 'refused');
         insert into mesh.outbox (bucket_group, event_id, subject, event_type, partition_key, key_version, headers, payload,
                                  created_at)
         values (0, gen_random_uuid(), 's', 't', 'given up', 2, '[]', '', now() - interval '1 hour'),
                (0, gen_random_uuid(), 's', 't', 'another', 1, '[]', '', now() - interval '1 minute')",
    )
    .execute(database.pool())
    .await
    .unwrap();
    let gauges = measured(database.pool()).await;
    assert_eq!((gauges.pending, gauges.failed), (2, 1));
    assert!((60..600).contains(&gauges.oldest.as_secs()), "{gauges:?}");
}
