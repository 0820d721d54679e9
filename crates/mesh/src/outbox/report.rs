//! Reads the state of the outbox for operators: backlog, leases and failed events.

use envelope::ids;
use protocol::explain::Unpublished;
use protocol::outbox::{BackingOff, Dead, Group, Outbox};
use sqlx::PgPool;

use super::status;

/// The maximum number of unpublished events listed.
const LISTED_MAX: i64 = 500;

/// A longer outbox is searched only by key, because a row has its flow only in the text of its headers.
const SEARCHED_BY_FLOW_MAX: i64 = 10_000;

/// Lists the unpublished events of these keys and of their flows, and says whether those are all.
pub(crate) async fn unpublished(pool: &PgPool, keys: &[String]) -> sqlx::Result<(Vec<Unpublished>, bool)> {
    if keys.is_empty() {
        return Ok((Vec::new(), true));
    }
    let is_short = sqlx::query_scalar!(
        r#"select not exists (select from mesh.outbox offset $1) as "is_short!""#,
        SEARCHED_BY_FLOW_MAX
    );
    let is_short = is_short.fetch_one(pool).await?;
    // The ids of a key's flows differ only after these characters.
    let flows: Vec<String> = keys.iter().map(|key| format!("{:.23}", ids::flow(key).to_string())).collect();
    let select = sqlx::query!(
        r#"
        select event_id as "event_id!", event_type as "event_type!", partition_key as "key!", dead as "dead!",
               attempts as "attempts!", error, flow as "flow!",
               left(split_part(headers, '["ce-causationid","', 2), 36) as "cause!",
               extract(epoch from clock_timestamp() - created_at)::float8 as "waiting_seconds!"
        from (select event_id, event_type, partition_key, false as dead, attempts, last_error as error, created_at,
                     headers
              from mesh.outbox
              union all
              select event_id, event_type, partition_key, true, attempts, error, created_at, headers
              from mesh.outbox_dead) unsent
        cross join lateral (
            select left(coalesce(nullif(split_part(headers, '["ce-startedby","', 2), ''),
                                 split_part(headers, '["ce-correlationid","', 2)), 36) as flow) of_headers
        where partition_key = any ($1) or ($2 and left(flow, 23) = any ($3))
        order by created_at limit $4
        "#,
        keys,
        is_short,
        &flows,
        LISTED_MAX,
    );
    let select = select.map(|row| Unpublished {
        event_id: row.event_id,
        event_type: row.event_type,
        key: row.key,
        dead: row.dead,
        attempts: row.attempts,
        error: row.error,
        waiting_seconds: row.waiting_seconds,
        flow_id: row.flow.parse().ok(),
        caused_by: row.cause.parse().ok(),
    });
    let mut rows = select.fetch_all(pool).await?;
    let is_complete = is_short && (rows.len() as i64) < LISTED_MAX;
    let is_wanted = |row: &Unpublished| {
        let has_key = |key: &String| {
            *key == row.key || row.flow_id.is_some_and(|id| ids::namesakes(id).contains(&ids::flow(key)))
        };
        keys.iter().any(has_key)
    };
    rows.retain(is_wanted);
    Ok((rows, is_complete))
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
