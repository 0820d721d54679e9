//! Reads sent events by time range, and puts lost ones back into the outbox.

use sqlx::{PgExecutor, PgPool};
use time::OffsetDateTime;
use uuid::Uuid;

use crate::postgres::task_lease::{Task, TaskLease};

/// An event that the stream once acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Sent {
    pub(super) event_id: Uuid,
    pub(super) sent_at: OffsetDateTime,
    pub(super) stream_created: OffsetDateTime,
    pub(super) stream_sequence: i64,
    /// Its position among the events of its key.
    pub(super) key_version: i64,
}

/// An event that was put back into the outbox.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PutBack {
    pub(super) event_id: Uuid,
    /// `<domain>.<name>.v<major>`
    pub(super) event_type: String,
    /// Its key.
    pub(super) key: String,
}

/// A time range that excludes its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TimeRange {
    pub(super) from: OffsetDateTime,
    pub(super) until: OffsetDateTime,
}

/// The events sent in a time range. With `every` above 1, a sample of one in that many.
pub(super) async fn within(pool: &PgPool, stretch: TimeRange, every: i64) -> sqlx::Result<Vec<Sent>> {
    sqlx::query_as!(
        Sent,
        r#"
        select event_id, sent_at, stream_created, stream_sequence, key_version
        from mesh.outbox_sent
        where sent_at >= $1 and sent_at < $2 and mod(stream_sequence, $3) = 0
        "#,
        stretch.from,
        stretch.until,
        every,
    )
    .fetch_all(pool)
    .await
}

/// The number of events sent in a time range.
pub(super) async fn count(pool: &PgPool, stretch: TimeRange) -> sqlx::Result<i64> {
    sqlx::query_scalar!(
        r#"select count(*) as "count!" from mesh.outbox_sent where sent_at >= $1 and sent_at < $2"#,
        stretch.from,
        stretch.until,
    )
    .fetch_one(pool)
    .await
}

/// Whether more than `most` events were sent in a time range.
pub(super) async fn are_more_than(pool: &PgPool, most: i64, stretch: TimeRange) -> sqlx::Result<bool> {
    sqlx::query_scalar!(
        r#"select exists (select from mesh.outbox_sent where sent_at >= $1 and sent_at < $2 offset $3) as "more!""#,
        stretch.from,
        stretch.until,
        most,
    )
    .fetch_one(pool)
    .await
}

/// Whether any sent event is still retained.
pub(super) async fn is_any(executor: impl PgExecutor<'_>) -> sqlx::Result<bool> {
    sqlx::query_scalar!(r#"select exists (select from mesh.outbox_sent) as "any!""#).fetch_one(executor).await
}

/// Puts events back into the outbox, in the given order, and returns those moved. An event that was moved meanwhile is skipped,
/// and none is moved without the lease.
///
/// The rows get a new `seq`. The relay reads from a floor below which no row can appear, so a row with its old `seq` would
/// never be read.
pub(super) async fn put_back(
    pool: &PgPool,
    lease: TaskLease,
    look_created: OffsetDateTime,
    lost: &[Sent],
) -> sqlx::Result<Vec<PutBack>> {
    let ids: Vec<Uuid> = lost.iter().map(|sent| sent.event_id).collect();
    let instants: Vec<OffsetDateTime> = lost.iter().map(|sent| sent.sent_at).collect();
    sqlx::query_as!(
        PutBack,
        r#"
        with lost as (
            select event_id, sent_at, position
            from unnest($1::uuid[], $2::timestamptz[]) with ordinality as l (event_id, sent_at, position)
        ), moved as (
            delete from mesh.outbox_sent s
            using lost l
            where s.event_id = l.event_id and s.sent_at = l.sent_at
              and exists (select from mesh.task_lease where task = $3 and owner = $4 and epoch = $5)
            returning l.position, s.bucket_group, s.event_id, s.subject, s.event_type, s.partition_key, s.key_version,
                      s.headers, s.payload, s.occurred_at, s.stream_created, s.stream_sequence
        )
        insert into mesh.outbox
            (bucket_group, event_id, subject, event_type, partition_key, key_version, headers, payload, occurred_at,
             lost_sequence)
        select bucket_group, event_id, subject, event_type, partition_key, key_version, headers, payload, occurred_at,
               case when stream_created = $6 then stream_sequence else 0 end
        from moved
        order by position
        returning event_id, event_type, partition_key as key
        "#,
        &ids,
        &instants,
        Task::Reconcile.name(),
        lease.owner,
        lease.epoch,
        look_created,
    )
    .fetch_all(pool)
    .await
}
