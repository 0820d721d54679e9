//! Reads the progress of operations.

use control::operation::{Overview, Progress, Trouble};
use sqlx::PgPool;
use uuid::Uuid;

use crate::store::operation::{LISTED_MAX, OperationError, TROUBLES_MAX};

pub(crate) async fn progress(pool: &PgPool, operation_id: Uuid) -> Result<Progress, OperationError> {
    let row = sqlx::query!(
        r#"
            select action, state, stop_reason, reason, requested_by, requested_at, finished_at, rate_per_second
            from mesh.operation where operation_id = $1
            "#,
        operation_id,
    )
    .fetch_optional(pool)
    .await?
    .ok_or(OperationError::Unknown(operation_id))?;
    let counts = counts(pool, operation_id).await?;
    Ok(Progress {
        overview: Overview {
            operation_id,
            action: row.action,
            state: row.state,
            stop_reason: row.stop_reason,
            reason: row.reason,
            requested_by: row.requested_by,
            requested_at: row.requested_at,
            finished_at: row.finished_at,
        },
        rate_per_second: row.rate_per_second,
        total: counts.iter().map(|(_, count)| count).sum(),
        outcomes: counts.into_iter().filter_map(|(outcome, count)| Some((outcome?, count))).collect(),
        troubles: troubles(pool, operation_id).await?,
    })
}

/// The latest operations, newest first.
pub(crate) async fn latest(pool: &PgPool) -> sqlx::Result<Vec<Overview>> {
    sqlx::query_as!(
        Overview,
        r#"
            select operation_id, action, state, stop_reason, reason, requested_by, requested_at, finished_at
            from mesh.operation order by requested_at desc limit $1
            "#,
        LISTED_MAX,
    )
    .fetch_all(pool)
    .await
}

/// Counts members by outcome; `None` counts those that are not done.
async fn counts(pool: &PgPool, operation_id: Uuid) -> sqlx::Result<Vec<(Option<String>, i64)>> {
    let rows = sqlx::query!(
        r#"
        select outcome, count(*) as "count!" from mesh.operation_item where operation_id = $1 group by outcome
        "#,
        operation_id,
    )
    .fetch_all(pool)
    .await?;
    Ok(rows.into_iter().map(|row| (row.outcome, row.count)).collect())
}

async fn troubles(pool: &PgPool, operation_id: Uuid) -> sqlx::Result<Vec<Trouble>> {
    sqlx::query_as!(
        Trouble,
        r#"
        select member, event_id, subscriber, outcome as "outcome!", detail
        from mesh.operation_item
        where operation_id = $1 and outcome in ('failed', 'waits', 'refused')
        order by position
        limit $2
        "#,
        operation_id,
        TROUBLES_MAX,
    )
    .fetch_all(pool)
    .await
}
