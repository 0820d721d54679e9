//! The HTTP API, and the OpenAPI document that is derived from its handlers.

mod count_stock;
mod read;
mod restock;
mod view;

use axum::Router;
use axum::routing::get;
use sagamesh::Mesh;
use sagamesh::http::BearerToken;
use serde_json::Value;
use utoipa::OpenApi;

pub use count_stock::CountStock;
pub use restock::Restock;

/// The bearer token required to change the stock. If it is not set, these routes are open to all.
#[must_use]
pub fn token() -> BearerToken {
    BearerToken::from_environment("INVENTORY_API_TOKEN").optional()
}

/// The routes of this service.
pub fn routes() -> Router<Mesh> {
    guarded_routes(&token())
}

fn guarded_routes(token: &BearerToken) -> Router<Mesh> {
    Router::new()
        .route("/stock", get(read::list))
        .route("/stock/{sku}", count_stock::route(token).get(read::one))
        .route("/stock/{sku}/restocks", restock::route(token))
}

/// The OpenAPI document of [`routes`].
#[must_use]
pub fn openapi() -> Value {
    #[derive(OpenApi)]
    #[openapi(
        info(description = "Tracks the stock of each SKU and reserves it for paid orders."),
        paths(count_stock::route, restock::route, read::list, read::one)
    )]
    struct Api;
    sagamesh::http::openapi(Api::openapi(), Some(&token()))
}

#[cfg(test)]
mod tests;
