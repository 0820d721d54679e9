//! `PUT /stock/{sku}`.

use axum::routing::MethodRouter;
use events::Sku;
use mesh::Mesh;
use mesh::http::{BearerToken, FieldError, put};
use mesh::prelude::*;
use serde::Deserialize;
use utoipa::ToSchema;

use super::view::StockView;
use crate::domain::{Stock, StockRefused};
use crate::store::stock;

/// Sets the number of units of a SKU on hand. The first count creates the SKU.
#[derive(Debug)]
pub struct CountStock;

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

impl Operation for CountStock {
    const NAME: &'static str = "count-stock";
    type Path = Sku;
    type Body = Count;

    async fn execute(&self, tx: &mut Tx, sku: Sku, count: Count) -> Result<Reply, Problem> {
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
}

fn refused(refused: StockRefused) -> Problem {
    match refused {
        StockRefused::BelowReserved { .. } => Problem::conflict(format!("on_hand: {refused}")),
        StockRefused::Count | StockRefused::Quantity => {
            Problem::invalid(vec![FieldError::new("on_hand", refused.to_string())])
        }
    }
}
