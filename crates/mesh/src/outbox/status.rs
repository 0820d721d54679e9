//! Queries the gauges of the outbox and the dead letters: backlog size, backlog age and failures.

use std::time::Duration;

use sqlx::{PgConnection, PgPool};

use crate::base::ops::Gauges;

/// A larger backlog is estimated. Every replica queries it every few seconds, and counting would read the whole table each time.
const COUNT_MAX: i64 = 100_000;

/// The approximate number of pages that an estimate reads (16 MB). If n of them hold rows, the standard error is 1 / sqrt(n): 2
/// % for a full table.
const SAMPLE_PAGES: f64 = 2_000.0;

/// Dead letters are counted up to this limit, beyond which the exact number does not matter. Automatically retried ones beyond
/// it are reported as needing an operator, because so many deserve attention.
const DEAD_LETTERS_MAX: i64 = 100_000;

/// The number of rows at the front of each group that are searched for the oldest one. If all of them are blocked by failed
/// events, no age is reported for the group.
const FIRST_MAX: i64 = 1_000;

/// Reads the gauges. A group's oldest row is its first that is not blocked by a failed event. Dead letters are counted from an
/// index for each kind, so discarded ones and payloads cost nothing.
pub(crate) async fn gauges(pool: &PgPool) -> sqlx::Result<Gauges> {
    gauges_given(pool, None).await
}

/// Like [`gauges`]. The automatically retried dead letters are not counted if their number is given.
pub(crate) async fn gauges_given(pool: &PgPool, going_on: Option<u64>) -> sqlx::Result<Gauges> {
    let mut tx = pool.begin().await?;
    // A bitmap scan reads every matching entry of its index, whatever the limit.
    sqlx::raw_sql("set local statement_timeout = '4s'; set local enable_bitmapscan = off").execute(&mut *tx).await?;
    let pending = pending(&mut tx).await?;
    let row = sqlx::query!(
        r#"
        select coalesce((select extract(epoch from clock_timestamp() - min(first.created_at))
                         from (select bucket_group from mesh.outbox_lease) g
                         cross join lateral (select partition_key, created_at from mesh.outbox o
                                             where o.bucket_group = g.bucket_group order by seq limit $1) first
                         where not exists (select from mesh.outbox_dead d where d.partition_key = first.partition_key)),
                        0)::float8 as "oldest!",
               (select count(*) from mesh.outbox_dead) as "failed!",
               (select count(*) from (select from mesh.dead_letter
                                      where reason in ('behind', 'retrying') and state = 'parked' limit $3) g) as "going_on!",
               (select count(*) from (select from mesh.dead_letter
                                      where reason not in ('behind', 'retrying') and state = 'parked' limit $2) p) as "parked!",
               (select count(*) from (select from mesh.dead_letter where state = 'dead' limit $2) d) as "dead!"
        "#,
        FIRST_MAX,
        DEAD_LETTERS_MAX,
        if going_on.is_some() { 0 } else { DEAD_LETTERS_MAX },
    )
    .fetch_one(&mut *tx)
    .await?;
    tx.commit().await?;
    Ok(Gauges {
        pending: pending.unsigned_abs(),
        oldest: Duration::try_from_secs_f64(row.oldest).unwrap_or_default(),
        failed: row.failed.unsigned_abs(),
        parked: row.parked.unsigned_abs(),
        going_on: going_on.unwrap_or(row.going_on.unsigned_abs()),
        dead: row.dead.unsigned_abs(),
    })
}

/// Counts or estimates the pending rows. The same pages are sampled each time, so that a stalled backlog does not seem to move.
/// Table statistics would be cheaper, but a crash or failover resets them, just when there is a backlog.
pub(crate) async fn pending(connection: &mut PgConnection) -> sqlx::Result<i64> {
    sqlx::query_scalar!(
        r#"
        with sample as (
            select $2::float8 / greatest($2, pg_relation_size('mesh.outbox') / current_setting('block_size')::int) as share
        ), estimate as (
            select (count(*) / (select share from sample))::bigint as rows
            from mesh.outbox tablesample system ((select 100 * share from sample)) repeatable (0)
        )
        select case when share = 1 or rows >= $1 then rows
                    else (select count(*) from (select from mesh.outbox limit $1) counted) end as "pending!"
        from sample, estimate
        "#,
        COUNT_MAX,
        SAMPLE_PAGES,
    )
    .fetch_one(connection)
    .await
}

#[cfg(test)]
mod tests;
