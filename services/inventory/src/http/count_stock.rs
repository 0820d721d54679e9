//! `PUT /stock/{sku}`.

use axum::routing::MethodRouter;
use events::Sku;
use sagamesh::Mesh;
use sagamesh::http::{BearerToken, FieldError, Path, put};
use sagamesh::prelude::*;
use serde::Deserialize;
use utoipa::ToSchema;

use super::view::StockView;
use crate::domain::{Stock, StockRefused};
use crate::store::stock;

/// The result of a stock count.
#[derive(Debug, Clone, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Count {
    /// The units in the warehouse.
    #[schema(minimum = 0, maximum = 1_000_000_000)]
    on_hand: i64,
}

/// Set the number of units on hand
///
/// Responds with 409 if fewer units than are reserved would remain.
#[utoipa::path(
    put,
    path = "/stock/{sku}",
    operation_id = CountStock::NAME,
    params(("sku" = String, Path, pattern = "^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$")),
    request_body = Count,
    responses(
        (status = OK, description = "The stock after the count.", body = StockView<'_>),
        (status = CREATED, description = "The stock of a new SKU.", body = StockView<'_>),
    ),
    security(("token" = []), ()),
)]
pub(super) fn route(token: &BearerToken) -> MethodRouter<Mesh> {
    token.guard(put(CountStock))
}

/// Sets the number of units of a SKU on hand. The first count creates the SKU.
#[operation("count-stock")]
pub async fn count_stock(tx: &mut Tx, Path(sku): Path<Sku>, count: Count) -> Result<Reply, Problem> {
    match stock::lock(&mut *tx, &sku).await? {
        Some(stock) => {
            let counted = stock.counted(count.on_hand).map_err(refused)?;
            stock::update(&mut *tx, &counted).await?;
            Ok(Reply::ok(&StockView::from(&counted)))
        }
        None => {
            let location = format!("/stock/{sku}");
            let counted = Stock::unknown(sku).counted(count.on_hand).map_err(refused)?;
            stock::insert(&mut *tx, &counted).await?;
            Ok(Reply::created(location, &StockView::from(&counted)))
        }
    }
}

fn refused(refused: StockRefused) -> Problem {
    match refused {
        StockRefused::BelowReserved { .. } => Problem::conflict(format!("on_hand: {refused}")),
        StockRefused::Count | StockRefused::Quantity => {
            Problem::invalid(vec![FieldError::new("on_hand", refused.to_string())])
        }
    }
}
