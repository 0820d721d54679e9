//! The SQL of this service. Functions take an executor, so that callers can run them inside a transaction.

mod flow;
mod list;
mod row;

use std::time::Duration;

use envelope::Timestamp;
use sqlx::PgExecutor;
use sqlx::types::Json;
use uuid::Uuid;

use crate::domain::{Order, Placement, Status};
use row::{OrderRow, select_orders};

pub use flow::count_overdue;
pub(crate) use flow::{is_backlogged, take_unscheduled};
pub use list::{Filter, list};

/// Inserts a pending order and opens its flow, with a deadline `within` from now by the database's clock. `created_event_id` is
/// the id of its `OrderCreated` event.
///
/// # Errors
/// When the statement fails.
pub async fn insert(
    connection: impl PgExecutor<'_>,
    order_id: Uuid,
    placement: Placement,
    created_event_id: Uuid,
    within: Duration,
) -> sqlx::Result<Order> {
    insert_at(connection, order_id, placement, created_event_id, within, None).await
}

/// Like [`insert`], but `time`, if given, is the creation time from which the deadline counts.
pub(crate) async fn insert_at(
    connection: impl PgExecutor<'_>,
    order_id: Uuid,
    placement: Placement,
    created_event_id: Uuid,
    within: Duration,
    time: Option<Timestamp>,
) -> sqlx::Result<Order> {
    let Placement { customer_id, total, lines } = placement;
    let placed = sqlx::query!(
        r#"
        with placed as (
            insert into orders (order_id, customer_id, currency, total, lines, created_at, updated_at)
            values ($1, $2, $3, $4, $5, coalesce($8, now()), coalesce($8, now()))
            returning order_id, version, created_at, updated_at
        ), opened as (
            insert into flow_state (order_id, created_event_id, deadline_at, is_scheduled)
            select order_id, $6, created_at + make_interval(secs => $7), true from placed
        )
        select version, created_at, updated_at from placed
        "#,
        order_id,
        customer_id,
        total.currency.as_str(),
        total.minor,
        Json(&lines) as _,
        created_event_id,
        within.as_secs_f64(),
        time.map(|time| time.as_offset()),
    )
    .fetch_one(connection)
    .await?;
    Ok(Order {
        order_id,
        customer_id,
        total,
        lines,
        status: Status::Pending,
        version: placed.version,
        created_at: placed.created_at.into(),
        updated_at: placed.updated_at.into(),
    })
}

/// Reads an order.
///
/// # Errors
/// When the statement fails or the row is not a valid order.
pub async fn find(connection: impl PgExecutor<'_>, order_id: Uuid) -> sqlx::Result<Option<Order>> {
    let row = select_orders!("where order_id = $1", order_id).fetch_optional(connection).await?;
    row.map(OrderRow::into_order).transpose()
}

/// Reads an order and locks its row until the transaction ends.
///
/// # Errors
/// When the statement fails or the row is not a valid order.
pub async fn lock(connection: impl PgExecutor<'_>, order_id: Uuid) -> sqlx::Result<Option<Order>> {
    let row = select_orders!("where order_id = $1 for update", order_id).fetch_optional(connection).await?;
    row.map(OrderRow::into_order).transpose()
}

/// Ends a pending order that this transaction has locked, and closes its flow.
///
/// # Errors
/// When the statement fails; [`sqlx::Error::RowNotFound`] when the order is not pending any more.
pub async fn settle(connection: impl PgExecutor<'_>, order: Order, status: Status) -> sqlx::Result<Order> {
    settle_at(connection, order, status, None).await
}

/// Like [`settle`], but `time`, if given, is recorded as the time at which the order ended.
pub(crate) async fn settle_at(
    connection: impl PgExecutor<'_>,
    order: Order,
    status: Status,
    time: Option<Timestamp>,
) -> sqlx::Result<Order> {
    let settled = sqlx::query!(
        r#"
        with settled as (
            update orders
            set status = $3, cancel_reason = $4, version = version + 1, updated_at = coalesce($5, now())
            where order_id = $1 and version = $2 and status = 'pending'
            returning order_id, version, updated_at
        )
        update flow_state f
        set stage = $3, last_updated_at = s.updated_at
        from settled s
        where f.order_id = s.order_id
        returning s.version, s.updated_at
        "#,
        order.order_id,
        order.version,
        status.as_str(),
        status.cancel_reason().map(events::CancelReason::as_str),
        time.map(|time| time.as_offset()),
    )
    .fetch_one(connection)
    .await?;
    Ok(Order { status, version: settled.version, updated_at: settled.updated_at.into(), ..order })
}

#[cfg(test)]
mod tests;
