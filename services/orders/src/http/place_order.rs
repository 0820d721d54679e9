//! `POST /orders`.

use std::time::Duration;

use axum::routing::MethodRouter;
use events::{OrderCreated, OrderOverdue};
use sagamesh::Mesh;
use sagamesh::http::{FieldError, post};
use sagamesh::prelude::*;
use sqlx::PgPool;

use super::view::OrderView;
use crate::domain::{Draft, Order, Placement, Status, Violation};
use crate::store;

/// New orders are refused while more than this many have been pending for over a second.
const BACKLOG_MAX: i64 = 1_000;

/// Place an order
#[utoipa::path(
    post,
    path = "/orders",
    operation_id = PlaceOrder::NAME,
    request_body = Draft,
    params(("Prefer" = Option<String>, Header, nullable = false, example = "wait=5",
        description = "`wait=N` holds the response until the order is confirmed or cancelled, for up to N seconds (at most 60).")),
    responses((status = CREATED, description = "The order: pending, unless it ended during a wait.", body = OrderView<'_>)),
)]
pub(super) fn route(flow_deadline: Duration) -> MethodRouter<Mesh> {
    post(PlaceOrder(flow_deadline))
}

/// Places an order and publishes `OrderCreated`. The order may stay pending for as long as `deadline`.
#[operation("place-order", publishes![OrderCreated, OrderOverdue], shares_transactions = true, outcome = ended, is_backlogged = is_backlogged)]
pub async fn place_order(deadline: &Duration, tx: &mut Tx, draft: Draft) -> Result<Reply, Problem> {
    let placement = Placement::check(&draft).map_err(refused)?;
    let order_id = tx.derive_id("order");
    let Placement { customer_id, total, ref lines } = placement;
    let created = OrderCreated { order_id, customer_id, total, lines: lines.clone() };
    let created_event_id = tx.publish(&created)?;
    let time = tx.original_time();
    let order = store::insert_at(&mut *tx, order_id, placement, created_event_id, *deadline, time).await?;
    tx.schedule(&OrderOverdue { order_id }, order.created_at.as_offset() + *deadline).await?;
    Ok(reply(&order).awaiting(order_id))
}

async fn ended(tx: &mut Tx, order_id: &str) -> Result<Option<Reply>, Problem> {
    let order = store::find(&mut *tx, order_id.parse().map_err(Problem::internal)?).await?;
    Ok(order.filter(|order| order.status != Status::Pending).map(|order| reply(&order)))
}

async fn is_backlogged(pool: &PgPool) -> sqlx::Result<bool> {
    store::is_backlogged(pool, BACKLOG_MAX).await
}

fn reply(order: &Order) -> Reply {
    Reply::created(format!("/orders/{}", order.order_id), &OrderView::from(order))
}

fn refused(violations: Vec<Violation>) -> Problem {
    Problem::invalid(violations.into_iter().map(|wrong| FieldError::new(wrong.field, wrong.detail)).collect())
}
