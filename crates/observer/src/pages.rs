//! The HTML pages.

use axum::Router;
use axum::response::Redirect;
use axum::routing::get;

use crate::Observer;

/// The routes outside `/api`. Each request carries its [`crate::Caller`] as an extension.
pub(crate) fn router(observer: Observer) -> Router {
    Router::new().route("/", get(Redirect::temporary("/api/v1/summary"))).with_state(observer)
}
