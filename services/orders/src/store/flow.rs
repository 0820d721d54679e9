//! Queries on flow deadlines, which use the database's clock.

use envelope::Timestamp;
use sqlx::{PgExecutor, PgPool};
use uuid::Uuid;

/// Marks one open order whose deadline is not scheduled yet, and returns it with that deadline.
pub(crate) async fn take_unscheduled(connection: impl PgExecutor<'_>) -> sqlx::Result<Option<(Uuid, Timestamp)>> {
    let taken = sqlx::query!(
        r#"
        update flow_state set is_scheduled = true
        where order_id = (select order_id from flow_state where stage = 'open' and not is_scheduled limit 1 for update skip locked)
        returning order_id, deadline_at
        "#,
    );
    Ok(taken.fetch_optional(connection).await?.map(|flow| (flow.order_id, flow.deadline_at.into())))
}

/// How many flows are open although their deadline has passed.
///
/// # Errors
/// When the statement fails.
pub async fn count_overdue(connection: impl PgExecutor<'_>) -> sqlx::Result<i64> {
    sqlx::query_scalar!(r#"select count(*) as "count!" from flow_state where stage = 'open' and deadline_at <= now()"#)
        .fetch_one(connection)
        .await
}

/// Whether more than `most` orders have been pending for over a second while others are being confirmed. If none are being
/// confirmed, a service is down; new orders are then accepted and wait for it.
pub(crate) async fn is_backlogged(pool: &PgPool, most: i64) -> sqlx::Result<bool> {
    let found = sqlx::query_scalar!(
        r#"
        select (select updated_at from orders where status = 'confirmed' order by order_id desc limit 1)
                   > now() - interval '2 seconds'
           and (select created_at from orders where status = 'pending' order by order_id offset $1 limit 1)
                   < now() - interval '1 second'
        "#,
        most,
    );
    Ok(found.fetch_one(pool).await?.unwrap_or(false))
}
