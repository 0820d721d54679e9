//! `GET /stock/{sku}` and `GET /stock`.

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use events::Sku;
use sagamesh::Mesh;
use sagamesh::http::{Cursor, Limit, Page, Path, Problem, Query};
use serde::Deserialize;
use utoipa::IntoParams;

use super::view::StockView;
use crate::store::stock;

type StockPage<'a> = Page<StockView<'a>>;

/// Read the stock of a SKU
#[utoipa::path(
    get,
    path = "/stock/{sku}",
    operation_id = "get-stock",
    params(("sku" = String, Path, pattern = "^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$")),
    responses((status = OK, description = "The stock.", body = StockView<'_>)),
)]
pub(super) async fn one(State(mesh): State<Mesh>, Path(sku): Path<Sku>) -> Result<Response, Problem> {
    let stock = stock::find(&mut *mesh.pool().acquire().await?, &sku).await?;
    let stock = stock.ok_or_else(|| no_such_sku(&sku))?;
    Ok(Json(StockView::from(&stock)).into_response())
}

pub(super) fn no_such_sku(sku: &Sku) -> Problem {
    Problem::not_found(format!("the SKU {sku} is not kept in stock"))
}

/// The query of the list.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct Parameters {
    /// The `next_cursor` of the previous page.
    cursor: Option<String>,
    #[serde(default)]
    #[param(inline)]
    limit: Limit,
}

/// List the stock, ordered by SKU
#[utoipa::path(
    get,
    path = "/stock",
    operation_id = "list-stock",
    params(Parameters),
    responses((status = OK, description = "One page.", body = StockPage<'_>)),
)]
pub(super) async fn list(State(mesh): State<Mesh>, Query(parameters): Query<Parameters>) -> Result<Response, Problem> {
    let Parameters { cursor, limit } = parameters;
    let after: Option<Sku> = cursor.as_deref().map(Cursor::decode).transpose()?;
    let after = after.as_ref().map_or("", Sku::as_str);
    let stock = stock::list(&mut *mesh.pool().acquire().await?, after, limit.and_one()).await?;
    let views = stock.iter().map(StockView::from).collect();
    Ok(Json(StockPage::new(views, limit, |view| view.sku.clone())?).into_response())
}
