//! Failed attempts, counted durably. A first delivery that succeeds writes nothing here.

use sqlx::{PgConnection, PgPool};
use uuid::Uuid;

use crate::delivery::attempts::Attempts;

/// Counts the start of a redelivery, before its message is decoded, and returns which execution it is. A message that
/// kills the process is counted this way.
///
/// If nothing was recorded, one earlier execution is assumed, since it may have been interrupted.
pub(crate) async fn begin(pool: &PgPool, event_id: Uuid, subscriber: &str) -> sqlx::Result<u32> {
    let attempts = sqlx::query_scalar!(
        r#"
        insert into mesh.delivery_attempt as a (event_id, subscriber, attempts)
        values ($1, $2, 2)
        on conflict (event_id, subscriber) do update set attempts = a.attempts + 1
        returning attempts
        "#,
        event_id,
        subscriber,
    )
    .fetch_one(pool)
    .await?;
    Ok(attempts.unsigned_abs())
}

/// Returns the recorded attempts of a delivery.
pub(crate) async fn recorded(pool: &PgPool, event_id: Uuid, subscriber: &str) -> sqlx::Result<Attempts> {
    let row = sqlx::query!(
        r#"
        select attempts, coalesce((history -> -1 ->> 'attempt')::integer, 0) as "ended!"
        from mesh.delivery_attempt where event_id = $1 and subscriber = $2
        "#,
        event_id,
        subscriber,
    )
    .fetch_optional(pool)
    .await?;
    Ok(row
        .map(|row| Attempts { begun: row.attempts.unsigned_abs(), ended: row.ended.unsigned_abs() })
        .unwrap_or_default())
}

/// Records that execution number `attempt` failed, and why.
pub(crate) async fn record_failure(
    pool: &PgPool,
    event_id: Uuid,
    subscriber: &str,
    attempt: u32,
    error: &str,
    stack: Option<&str>,
) -> sqlx::Result<()> {
    sqlx::query!(
        r#"
        insert into mesh.delivery_attempt as a (event_id, subscriber, attempts, history)
        values ($1, $2, $3, jsonb_build_array(jsonb_strip_nulls(jsonb_build_object(
            'attempt', $3::integer, 'at', clock_timestamp(), 'error', $4::text, 'stack', $5::text))))
        on conflict (event_id, subscriber)
            do update set attempts = greatest(a.attempts, excluded.attempts),
                          history = (a.history #- '{-1,stack}') || excluded.history
        "#,
        event_id,
        subscriber,
        i32::try_from(attempt).unwrap_or(i32::MAX),
        // PostgreSQL text holds no NUL.
        error.replace('\0', "\u{fffd}"),
        stack,
    )
    .execute(pool)
    .await?;
    Ok(())
}

/// Forgets the attempts of a delivery that settled; part of its transaction.
pub(crate) async fn forget(connection: &mut PgConnection, event_id: Uuid, subscriber: &str) -> sqlx::Result<()> {
    sqlx::query!("delete from mesh.delivery_attempt where event_id = $1 and subscriber = $2", event_id, subscriber)
        .execute(connection)
        .await?;
    Ok(())
}
