//! Reads the state of the outbox for operators: backlog, leases and failed events.

use std::collections::BTreeSet;

use control::explain::Unpublished;
use control::outbox::{BackingOff, Dead, Group, Outbox};
use sqlx::PgPool;

use super::status;
use crate::outbox;

/// The maximum number of unpublished events listed.
const LISTED_MAX: i64 = 500;

/// Lists the unpublished events of these keys. It scans the keys' groups, which hold only unsent rows.
pub(crate) async fn unpublished(pool: &PgPool, keys: &[String]) -> sqlx::Result<Vec<Unpublished>> {
    let groups: BTreeSet<i16> = keys.iter().map(|key| outbox::bucket_group(envelope::bucket(key))).collect();
    let groups: Vec<i16> = groups.into_iter().collect();
    sqlx::query_as!(
        Unpublished,
        r#"
        select event_id as "event_id!", event_type as "event_type!", partition_key as "key!", false as "dead!",
               attempts as "attempts!", last_error as error,
               extract(epoch from clock_timestamp() - created_at)::float8 as "waiting_seconds!"
        from mesh.outbox where bucket_group = any($1) and partition_key = any($2)
        union all
        select event_id, event_type, partition_key, true, attempts, error,
               extract(epoch from clock_timestamp() - created_at)::float8
        from mesh.outbox_dead where bucket_group = any($1) and partition_key = any($2)
        order by 7 desc limit $3
        "#,
        &groups,
        keys,
        LISTED_MAX,
    )
    .fetch_all(pool)
    .await
}

/// The maximum number of failing keys listed, oldest first.
const KEYS_MAX: i64 = 100;

/// The SQLSTATE of a statement that timed out.
const QUERY_CANCELED: &str = "57014";

/// Reads the full report.
pub(crate) async fn look(pool: &PgPool) -> sqlx::Result<Outbox> {
    let gauges = status::gauges(pool).await?;
    Ok(Outbox {
        pending: gauges.pending,
        oldest_pending_seconds: gauges.oldest.as_secs_f64(),
        failed: gauges.failed,
        sent_last_hour: sent_last_hour(pool).await?,
        groups: groups(pool).await?,
        backing_off: backing_off(pool).await?,
        dead: dead(pool).await?,
    })
}

pub(crate) async fn groups(pool: &PgPool) -> sqlx::Result<Vec<Group>> {
    sqlx::query_as!(
        Group,
        r#"
        select l.bucket_group, l.owner, r.label as "label?", l.epoch,
               case when isfinite(l.expires_at)
                    then extract(epoch from l.expires_at - clock_timestamp())::float8 end as expires_in_seconds,
               (select extract(epoch from clock_timestamp() - o.created_at)::float8
                from mesh.outbox o where o.bucket_group = l.bucket_group
                order by o.seq limit 1) as oldest_pending_seconds
        from mesh.outbox_lease l left join mesh.outbox_relay r on r.owner = l.owner
        order by l.bucket_group
        "#
    )
    .fetch_all(pool)
    .await
}

pub(crate) async fn backing_off(pool: &PgPool) -> sqlx::Result<Vec<BackingOff>> {
    sqlx::query_as!(
        BackingOff,
        r#"
        select partition_key as key, event_id, attempts, last_error,
               extract(epoch from clock_timestamp() - created_at)::float8 as "waiting_seconds!"
        from mesh.outbox where attempts > 0
        order by created_at limit $1
        "#,
        KEYS_MAX,
    )
    .fetch_all(pool)
    .await
}

pub(crate) async fn dead(pool: &PgPool) -> sqlx::Result<Vec<Dead>> {
    sqlx::query_as!(
        Dead,
        r#"
        select partition_key as key, event_id, event_type, attempts, error,
               extract(epoch from clock_timestamp() - died_at)::float8 as "dead_for_seconds!"
        from mesh.outbox_dead order by died_at limit $1
        "#,
        KEYS_MAX,
    )
    .fetch_all(pool)
    .await
}

/// Counts the events sent in the last hour. `None` if that takes too long for an interactive request.
pub(crate) async fn sent_last_hour(pool: &PgPool) -> sqlx::Result<Option<i64>> {
    let mut tx = pool.begin().await?;
    sqlx::query!("set local statement_timeout = '2s'").execute(&mut *tx).await?;
    let count = sqlx::query_scalar!(
        r#"select count(*) as "count!" from mesh.outbox_sent where sent_at > now() - interval '1 hour'"#
    )
    .fetch_one(&mut *tx)
    .await;
    tx.rollback().await?;
    match count {
        Ok(count) => Ok(Some(count)),
        Err(sqlx::Error::Database(error)) if error.code().as_deref() == Some(QUERY_CANCELED) => Ok(None),
        Err(error) => Err(error),
    }
}
