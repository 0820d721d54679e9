//! The HTTP API, and the OpenAPI document that is derived from its handlers.

mod cancel_order;
mod place_order;
mod read;
mod view;

use axum::Router;
use axum::routing::get;
use sagamesh::Mesh;
use serde_json::Value;
use utoipa::OpenApi;

use crate::Settings;

pub use cancel_order::CancelOrder;
pub use place_order::PlaceOrder;

/// The routes of this service.
pub fn routes(settings: Settings) -> Router<Mesh> {
    Router::new()
        .route("/orders", place_order::route(settings.flow_deadline).get(read::list))
        .route("/orders/{order_id}", get(read::one))
        .route("/orders/{order_id}/cancel", cancel_order::route())
}

/// The OpenAPI document of [`routes`].
#[must_use]
pub fn openapi() -> Value {
    #[derive(OpenApi)]
    #[openapi(
        info(
            description = "Places orders and tracks their outcome. Amounts are in minor units of the order's currency."
        ),
        paths(place_order::route, cancel_order::route, read::list, read::one)
    )]
    struct Api;
    sagamesh::http::openapi(Api::openapi(), None)
}

#[cfg(test)]
mod tests;
