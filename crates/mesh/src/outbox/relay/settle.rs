//! Updates rows after their publish: acknowledged rows move to `outbox_sent`, refusals are counted, and rows whose attempts are
//! exhausted move to `outbox_dead`. Every statement is fenced by the epoch of the lease under which the row was read, and
//! matches the event id as well as the `seq`.
//!
//! Rows are looked up one by one, in a subquery that its `limit` keeps from being flattened, and changed by `ctid`. A join on
//! the key would let the planner choose badly: vacuum usually finds the outbox empty, so the planner expects one row, scans the
//! whole backlog first, and compares it with every acknowledged row. `is true` likewise keeps the leases out of the join, so
//! they are read once.

use sqlx::PgExecutor;
use time::OffsetDateTime;
use uuid::Uuid;

use super::row::Row;

/// A row that the stream acknowledged with a sequence above 0.
#[derive(Debug, Clone)]
pub(super) struct Acknowledged {
    pub(super) bucket_group: i16,
    pub(super) seq: i64,
    /// Matched along with `seq`, because a database that has lost its last commits reuses their sequences for other events.
    pub(super) event_id: Uuid,
    pub(super) epoch: i64,
    pub(super) stream_sequence: i64,
}

/// Identifies the stream that acknowledged a row. A recreated stream restarts its sequences.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct StreamIdentity {
    pub(super) created: OffsetDateTime,
}

/// Acknowledged rows as one array per column.
struct Columns {
    groups: Vec<i16>,
    sequences: Vec<i64>,
    event_ids: Vec<Uuid>,
    epochs: Vec<i64>,
    stream_sequences: Vec<i64>,
}

impl Columns {
    fn of(rows: &[Acknowledged]) -> Self {
        Self {
            groups: rows.iter().map(|row| row.bucket_group).collect(),
            sequences: rows.iter().map(|row| row.seq).collect(),
            event_ids: rows.iter().map(|row| row.event_id).collect(),
            epochs: rows.iter().map(|row| row.epoch).collect(),
            stream_sequences: rows.iter().map(|row| row.stream_sequence).collect(),
        }
    }
}

/// Moves acknowledged rows to `outbox_sent` in one statement. Returns how many moved: fewer than given means that a lease
/// was lost, and its new holder publishes those rows again, or that rows have [`stayed`].
pub(super) async fn move_sent(
    executor: impl PgExecutor<'_>,
    owner: Uuid,
    identity: StreamIdentity,
    rows: &[Acknowledged],
) -> sqlx::Result<u64> {
    let columns = Columns::of(rows);
    let moved = sqlx::query!(
        r#"
        with acknowledged as (
            select * from unnest($1::smallint[], $2::bigint[], $3::uuid[], $4::bigint[], $5::bigint[])
                as a (bucket_group, seq, event_id, epoch, stream_sequence)
            where ((bucket_group, epoch) in (select bucket_group, epoch from mesh.outbox_lease
                                             where bucket_group = any($1) and owner = $6)) is true
        ), moved as (
            delete from mesh.outbox o
            using acknowledged a
            cross join lateral (
                select ctid from mesh.outbox
                where bucket_group = a.bucket_group and seq = a.seq and event_id = a.event_id
                limit 1
            ) found
            where o.ctid = found.ctid
            returning o.bucket_group, o.seq, o.event_id, o.subject, o.event_type, o.partition_key, o.key_version, o.headers,
                      o.payload, o.occurred_at, o.created_at, o.attempts, a.stream_sequence
        )
        insert into mesh.outbox_sent
            (bucket_group, seq, event_id, subject, event_type, partition_key, key_version, headers, payload, occurred_at,
             created_at, attempts, stream, stream_created, stream_sequence)
        select bucket_group, seq, event_id, subject, event_type, partition_key, key_version, headers, payload, occurred_at,
               created_at, attempts, $7, $8, stream_sequence
        from moved
        "#,
        &columns.groups,
        &columns.sequences,
        &columns.event_ids,
        &columns.epochs,
        &columns.stream_sequences,
        owner,
        crate::nats::STREAM,
        identity.created,
    )
    .execute(executor)
    .await?;
    Ok(moved.rows_affected())
}

/// The error recorded for an acknowledged row that cannot be moved out of the outbox.
pub(super) const STAYS: &str =
    "the stream has the event, and the database keeps it in the outbox: look for a trigger or a policy on mesh.outbox";

/// An acknowledged row that is still in the outbox although its lease is held.
#[derive(Debug, Clone)]
pub(super) struct Stayed {
    /// The stream that acknowledged it.
    pub(super) identity: StreamIdentity,
    pub(super) acknowledged: Acknowledged,
    pub(super) key: String,
}

/// Returns the rows that remain after a move although this owner still holds their lease, and records [`STAYS`] as their error.
pub(super) async fn stayed(
    executor: impl PgExecutor<'_>,
    owner: Uuid,
    identity: StreamIdentity,
    rows: &[Acknowledged],
) -> sqlx::Result<Vec<Stayed>> {
    let columns = Columns::of(rows);
    sqlx::query!(
        r#"
        with acknowledged as (
            select * from unnest($1::smallint[], $2::bigint[], $3::uuid[], $4::bigint[], $5::bigint[])
                as a (bucket_group, seq, event_id, epoch, stream_sequence)
            where ((bucket_group, epoch) in (select bucket_group, epoch from mesh.outbox_lease
                                             where bucket_group = any($1) and owner = $6)) is true
        ), stayed as (
            select found.ctid, a.bucket_group, a.seq, a.event_id, found.partition_key, a.epoch, a.stream_sequence
            from acknowledged a
            cross join lateral (
                select ctid, partition_key from mesh.outbox
                where bucket_group = a.bucket_group and seq = a.seq and event_id = a.event_id
                limit 1
            ) found
        ), noted as (
            update mesh.outbox o set attempts = greatest(o.attempts, 1), last_error = $7
            from stayed s
            where o.ctid = s.ctid and o.last_error is distinct from $7
        )
        select bucket_group as "bucket_group!", seq as "seq!", event_id as "event_id!", partition_key as "partition_key!",
               epoch as "epoch!", stream_sequence as "stream_sequence!"
        from stayed
        "#,
        &columns.groups,
        &columns.sequences,
        &columns.event_ids,
        &columns.epochs,
        &columns.stream_sequences,
        owner,
        STAYS,
    )
    .map(move |row| Stayed {
        identity,
        acknowledged: Acknowledged {
            bucket_group: row.bucket_group,
            seq: row.seq,
            event_id: row.event_id,
            epoch: row.epoch,
            stream_sequence: row.stream_sequence,
        },
        key: row.partition_key,
    })
    .fetch_all(executor)
    .await
}

/// Counts a refused publish of a row, and stores the reason.
pub(super) async fn count_refusal(
    executor: impl PgExecutor<'_>,
    owner: Uuid,
    row: &Row,
    error: &str,
) -> sqlx::Result<()> {
    sqlx::query!(
        r#"
        update mesh.outbox o set attempts = o.attempts + 1, last_error = $5
        from mesh.outbox_lease l
        where o.bucket_group = $1 and o.seq = $2 and o.event_id = $6
          and l.bucket_group = o.bucket_group and l.owner = $3 and l.epoch = $4
        "#,
        row.bucket_group,
        row.seq,
        owner,
        row.epoch,
        error,
        row.event_id,
    )
    .execute(executor)
    .await?;
    Ok(())
}

/// Moves a row whose attempts are exhausted to `outbox_dead`, with its last error. Later rows of its key wait behind it.
pub(super) async fn move_dead(executor: impl PgExecutor<'_>, owner: Uuid, row: &Row, error: &str) -> sqlx::Result<()> {
    sqlx::query!(
        r#"
        with moved as (
            delete from mesh.outbox o
            using mesh.outbox_lease l
            where o.bucket_group = $1 and o.seq = $2 and o.event_id = $6
              and l.bucket_group = o.bucket_group and l.owner = $3 and l.epoch = $4
            returning o.bucket_group, o.seq, o.event_id, o.subject, o.event_type, o.partition_key, o.key_version, o.headers,
                      o.payload, o.occurred_at, o.created_at, o.attempts
        )
        insert into mesh.outbox_dead
            (bucket_group, seq, event_id, subject, event_type, partition_key, key_version, headers, payload, occurred_at,
             created_at, attempts, error)
        select bucket_group, seq, event_id, subject, event_type, partition_key, key_version, headers, payload, occurred_at,
               created_at, attempts + 1, $5
        from moved
        "#,
        row.bucket_group,
        row.seq,
        owner,
        row.epoch,
        error,
        row.event_id,
    )
    .execute(executor)
    .await?;
    Ok(())
}

/// The keys that are blocked by a row in `outbox_dead`.
pub(super) async fn dead_keys(executor: impl PgExecutor<'_>) -> sqlx::Result<Vec<String>> {
    sqlx::query_scalar!("select distinct partition_key from mesh.outbox_dead").fetch_all(executor).await
}

#[cfg(test)]
mod tests;
