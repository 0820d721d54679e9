//! The HTTP API, and the OpenAPI document that is derived from its handlers.

mod deposit;
mod open_account;
mod read;
mod view;

use axum::Router;
use axum::routing::get;
use sagamesh::Mesh;
use sagamesh::http::BearerToken;
use serde_json::Value;
use utoipa::OpenApi;

pub use deposit::Deposit;
pub use open_account::OpenAccount;

/// The bearer token required to open accounts and make deposits. If it is not set, these routes are open to all.
#[must_use]
pub fn token() -> BearerToken {
    BearerToken::from_environment("PAYMENTS_API_TOKEN").optional()
}

/// The routes of this service.
pub fn routes() -> Router<Mesh> {
    guarded_routes(&token())
}

fn guarded_routes(token: &BearerToken) -> Router<Mesh> {
    Router::new()
        .route("/accounts", open_account::route(token))
        .route("/accounts/{customer_id}", get(read::account))
        .route("/accounts/{customer_id}/deposits", deposit::route(token))
        .route("/accounts/{customer_id}/entries", get(read::entries))
}

/// The OpenAPI document of [`routes`].
#[must_use]
pub fn openapi() -> Value {
    #[derive(OpenApi)]
    #[openapi(
        info(
            description = "Keeps customer accounts and charges orders. Amounts are in minor units of the account's currency."
        ),
        paths(open_account::route, deposit::route, read::account, read::entries)
    )]
    struct Api;
    sagamesh::http::openapi(Api::openapi(), Some(&token()))
}

#[cfg(test)]
mod tests;
