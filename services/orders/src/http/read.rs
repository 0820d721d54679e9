//! `GET /orders/{order_id}` and `GET /orders`.

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use sagamesh::Mesh;
use sagamesh::http::{Cursor, Limit, Page, Path, Problem, Query};
use serde::Deserialize;
use utoipa::IntoParams;
use uuid::Uuid;

use super::view::{OrderView, StatusWord};
use crate::store::{self, Filter};

type OrderPage<'a> = Page<OrderView<'a>>;

/// Read an order
#[utoipa::path(
    get,
    path = "/orders/{order_id}",
    operation_id = "get-order",
    params(("order_id" = Uuid, Path)),
    responses((status = OK, description = "The order.", body = OrderView<'_>)),
)]
pub(super) async fn one(State(mesh): State<Mesh>, Path(order_id): Path<Uuid>) -> Result<Response, Problem> {
    let order = store::find(&mut *mesh.pool().acquire().await?, order_id).await?;
    let order = order.ok_or_else(|| no_such_order(order_id))?;
    Ok(Json(OrderView::from(&order)).into_response())
}

pub(super) fn no_such_order(order_id: Uuid) -> Problem {
    Problem::not_found(format!("there is no order {order_id}"))
}

/// The query of the list.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct Parameters {
    customer_id: Option<Uuid>,
    status: Option<StatusWord>,
    /// The `next_cursor` of the previous page.
    cursor: Option<String>,
    #[serde(default)]
    #[param(inline)]
    limit: Limit,
}

/// List orders, newest first
#[utoipa::path(
    get,
    path = "/orders",
    operation_id = "list-orders",
    params(Parameters),
    responses((status = OK, description = "One page.", body = OrderPage<'_>)),
)]
pub(super) async fn list(State(mesh): State<Mesh>, Query(parameters): Query<Parameters>) -> Result<Response, Problem> {
    let Parameters { customer_id, status, cursor, limit } = parameters;
    let before = cursor.as_deref().map(Cursor::decode).transpose()?;
    let filter = Filter { customer_id, status: status.map(StatusWord::as_str) };
    let orders = store::list(&mut *mesh.pool().acquire().await?, filter, before, limit.and_one()).await?;
    let views = orders.iter().map(OrderView::from).collect();
    Ok(Json(OrderPage::new(views, limit, |view| view.order_id)?).into_response())
}
