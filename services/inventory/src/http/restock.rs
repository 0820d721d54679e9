//! `POST /stock/{sku}/restocks`.

use axum::routing::MethodRouter;
use events::Sku;
use sagamesh::Mesh;
use sagamesh::http::{BearerToken, FieldError, Path, post};
use sagamesh::prelude::*;
use serde::Deserialize;
use utoipa::ToSchema;

use super::read::no_such_sku;
use super::view::StockView;
use crate::store::stock;

/// A delivery to the warehouse.
#[derive(Debug, Clone, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Restock)]
pub struct Delivery {
    /// The units that arrived.
    #[schema(minimum = 1, maximum = 1_000_000_000)]
    quantity: i64,
}

/// Add units to the stock
#[utoipa::path(
    post,
    path = "/stock/{sku}/restocks",
    operation_id = Restock::NAME,
    params(("sku" = String, Path, pattern = "^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$")),
    request_body = Delivery,
    responses((status = OK, description = "The stock after the delivery.", body = StockView<'_>)),
    security(("token" = []), ()),
)]
pub(super) fn route(token: &BearerToken) -> MethodRouter<Mesh> {
    token.guard(post(Restock))
}

/// Adds units to the stock of a SKU.
#[operation("restock")]
pub async fn restock(tx: &mut Tx, Path(sku): Path<Sku>, delivery: Delivery) -> Result<Reply, Problem> {
    let stock = stock::lock(&mut *tx, &sku).await?.ok_or_else(|| no_such_sku(&sku))?;
    let restocked = stock
        .restocked(delivery.quantity)
        .map_err(|refused| Problem::invalid(vec![FieldError::new("quantity", refused.to_string())]))?;
    stock::update(&mut *tx, &restocked).await?;
    Ok(Reply::ok(&StockView::from(&restocked)))
}
