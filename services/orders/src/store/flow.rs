//! Queries on flow deadlines, which use the database's clock.

use sqlx::{PgExecutor, PgPool};
use uuid::Uuid;

use crate::domain::Order;

/// An open flow whose deadline has passed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OverdueFlow {
    /// The order that started the flow.
    pub order_id: Uuid,
    /// The event that started the flow.
    pub created_event_id: Uuid,
}

/// Locks the longest-overdue flow and its order until the transaction ends, skipping locked flows and those in `failed`. The
/// order may have ended in the meantime, so check its status before acting.
///
/// # Errors
/// When the statement fails.
pub async fn lock_overdue(connection: impl PgExecutor<'_>, failed: &[Uuid]) -> sqlx::Result<Option<OverdueFlow>> {
    // Lock both rows: a row that is only joined is evaluated as of the start of the statement, so a flow that another replica
    // has just closed would be picked again. Every other change to a flow locks the order and then writes the flow; this
    // statement waits for neither lock, so it cannot deadlock with them.
    sqlx::query_as!(
        OverdueFlow,
        r#"
        select f.order_id, f.created_event_id
        from flow_state f join orders o on o.order_id = f.order_id
        where f.stage = 'open' and f.deadline_at <= now() and f.order_id <> all ($1)
        order by f.deadline_at
        limit 1
        for update of o, f skip locked
        "#,
        failed,
    )
    .fetch_optional(connection)
    .await
}

/// Closes the flow of an order that has ended, if it is not closed yet, so that no deadline looks at it again.
///
/// # Errors
/// When the statement fails.
pub async fn close_flow(connection: impl PgExecutor<'_>, order: &Order) -> sqlx::Result<()> {
    sqlx::query!(
        "update flow_state set stage = $2, last_updated_at = now() where order_id = $1 and stage = 'open'",
        order.order_id,
        order.status.as_str(),
    )
    .execute(connection)
    .await?;
    Ok(())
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
