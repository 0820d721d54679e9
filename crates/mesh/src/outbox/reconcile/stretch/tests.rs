//! Tests the ranges in which a comparison reads sent events.

use sqlx::postgres::PgPoolOptions;
use time::OffsetDateTime;

use super::*;
use crate::postgres::schema;

#[test]
fn ranges_grow_in_quiet_periods_and_shrink_in_busy_ones() {
    let minute = Duration::from_secs(60);
    assert_eq!(next_length(minute, 0), 2 * minute);
    assert_eq!(next_length(minute, 5_000), minute);
    assert_eq!(next_length(minute, 50_000), minute / 2);
    assert_eq!(next_length(SHORTEST, 50_000), SHORTEST);
}

/// Inserts a thousand sent events per second for one minute. Returns the end of that minute.
async fn busy_minute(pool: &PgPool) -> OffsetDateTime {
    sqlx::query(
        "insert into mesh.outbox_sent (bucket_group, seq, event_id, subject, event_type, partition_key, key_version, headers,
                                       payload, occurred_at, created_at, attempts, stream, stream_created, stream_sequence, sent_at)
         select 0, n, gen_random_uuid(), 's', 't', 'k', n, '[]', '', now(), now(), 0, 'EVT', now(), n,
                '2026-01-31 09:00:00Z'::timestamptz + (n - 1) * interval '1 millisecond'
         from generate_series(1, 60000) n",
    )
    .execute(pool)
    .await
    .unwrap();
    OffsetDateTime::from_unix_timestamp(1_769_850_060).unwrap()
}

/// Rows that the relay has just published are not vacuumed yet.
#[tokio::test]
async fn reading_a_range_does_not_scan_later_rows() {
    let database = schema::migrated().await;
    let from = busy_minute(database.pool()).await - Duration::from_secs(60);
    // Use one session and one transaction, whose statistics count the rows read.
    let pool = PgPoolOptions::new().max_connections(1).connect(database.url()).await.unwrap();
    sqlx::raw_sql("begin; set local max_parallel_workers_per_gather = 0").execute(&pool).await.unwrap();

    let outage = TimeRange { from: from - Duration::from_secs(3_600), until: from };
    assert!(!sent::are_more_than(&pool, ROWS_MAX, outage).await.unwrap());
    assert_eq!(sent::within(&pool, TimeRange { from, until: from + SHORTEST }, 1).await.unwrap().len(), 1_000);

    let read = "select sum(seq_tup_read + idx_tup_fetch)::bigint from pg_stat_xact_user_tables";
    let read: i64 = sqlx::query_scalar(read).fetch_one(&pool).await.unwrap();
    assert!((1_000..1_100).contains(&read), "{read} rows were read");
}

#[tokio::test]
async fn a_busy_period_next_to_a_quiet_one_is_split() {
    let database = schema::migrated().await;
    let busy_until = busy_minute(database.pool()).await;
    let back_from = |until: OffsetDateTime| move |length: Duration| TimeRange { from: until - length, until };
    let fitting = async |until, seconds, sampled| {
        super::fitting(database.pool(), Duration::from_secs(seconds), sampled, back_from(until))
            .await
            .unwrap()
            .as_secs()
    };
    assert_eq!(fitting(busy_until, 64, 1).await, 16, "16,000 events, where 32 s hold 32,000");
    assert_eq!(fitting(busy_until, 64, 3).await, 64, "20,000 of 60,000 are looked at");
    assert_eq!(fitting(busy_until + Duration::from_secs(3_600), 4_096, 1).await, 2_048, "the quiet time comes first");
}
