//! `POST /orders/{order_id}/cancel`.

use axum::routing::MethodRouter;
use events::OrderCancelled;
use sagamesh::Mesh;
use sagamesh::http::{Path, post};
use sagamesh::prelude::*;
use uuid::Uuid;

use super::read::no_such_order;
use super::view::OrderView;
use crate::domain::{Input, Status};
use crate::settlement::{COMPENSATION, Settlement, settle};

/// Cancel a pending order
///
/// A cancelled order stays as it is. A confirmed order cannot be cancelled.
#[utoipa::path(
    post,
    path = "/orders/{order_id}/cancel",
    operation_id = CancelOrder::NAME,
    params(("order_id" = Uuid, Path)),
    responses((status = OK, description = "The cancelled order.", body = OrderView<'_>)),
)]
pub(super) fn route() -> MethodRouter<Mesh> {
    post(CancelOrder)
}

/// Cancels a pending order because its customer asks for it. Asking again changes and publishes nothing.
#[operation("cancel-order", publishes![OrderCancelled])]
pub async fn cancel_order(tx: &mut Tx, Path(order_id): Path<Uuid>) -> Result<Reply, Problem> {
    match settle(tx, order_id, Input::CustomerCancel).await? {
        Settlement::Cancelled(order) => {
            tx.compensates(COMPENSATION);
            Ok(Reply::ok(&OrderView::from(&order)))
        }
        Settlement::Kept(order, _) if matches!(order.status, Status::Cancelled(_)) => {
            Ok(Reply::ok(&OrderView::from(&order)))
        }
        Settlement::Kept(..) | Settlement::Confirmed => {
            Err(Problem::conflict("the order is confirmed, it can no longer be cancelled"))
        }
        Settlement::Unknown(order_id) => Err(no_such_order(order_id)),
    }
}
