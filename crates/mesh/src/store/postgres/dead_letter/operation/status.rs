//! Reads the progress of operations.

use protocol::history::{ENTRIES_MAX, Entry, Subject};
use protocol::operation::{Overview, Progress, Trouble};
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

/// Errors are shortened, so that the reply fits into a message. The members of a retry, which are outbox rows, have no subscriber.
pub(crate) async fn history(pool: &PgPool, subject: &Subject) -> sqlx::Result<Vec<Entry>> {
    let (letter, events, operation) = match subject {
        Subject::Letter(id) => (Some(*id), None, None),
        Subject::Events(events) => (None, Some(events.as_slice()), None),
        Subject::Operation(id) => (None, None, Some(*id)),
    };
    let select = sqlx::query!(
        r#"
        select item.member, item.event_id, item.subscriber as "subscriber!", item.attempts, left(item.error, 2000) as error,
               item.outcome as "outcome!", item.ended_at as "ended_at!", operation.requested_by, operation.reason
        from mesh.operation_item item join mesh.operation using (operation_id)
        where (item.member = $1 or item.event_id = any ($2) or item.operation_id = $3)
          and item.subscriber is not null and item.outcome is not null and item.ended_at is not null
        order by operation.requested_at desc, item.position limit $4
        "#,
        letter,
        events,
        operation,
        i64::from(ENTRIES_MAX),
    );
    let entries = select.fetch_all(pool).await?.into_iter().map(|row| Entry {
        id: row.member,
        event_id: row.event_id,
        subscriber: row.subscriber,
        attempts: row.attempts,
        error: row.error,
        outcome: row.outcome,
        at: row.ended_at.into(),
        who: row.requested_by,
        because: row.reason,
    });
    Ok(entries.collect())
}
