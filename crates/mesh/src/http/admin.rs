//! The operational HTTP endpoints of every service: liveness, readiness, metrics and OpenAPI.

use std::sync::Arc;

use axum::extract::{RawQuery, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use serde_json::{Value, json};

use crate::base::lifecycle::Readiness;
use crate::base::metrics::Exposition;

/// The paths that every service serves in addition to its own routes.
pub(super) const PATHS: [&str; 4] = ["/livez", "/readyz", "/metrics", "/openapi.json"];

/// The Prometheus text format.
const METRICS_MEDIA_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The state behind the operational endpoints.
#[derive(Debug, Clone)]
pub(super) struct Admin {
    /// Readiness and draining.
    pub(super) readiness: Readiness,
    /// The metrics; none when they go to the recorder of an application.
    pub(super) metrics: Option<Exposition>,
    /// The OpenAPI document of the service's own routes, if it has any. Shared: the router clones this for each of its routes
    /// with every connection.
    pub(super) openapi: Option<Arc<Value>>,
}

impl Admin {
    pub(super) fn routes(self) -> Router {
        let [live_path, ready_path, metrics_path, openapi_path] = PATHS;
        let mut routes = Router::new().route(live_path, get(live)).route(ready_path, get(ready));
        if self.metrics.is_some() {
            routes = routes.route(metrics_path, get(metrics));
        }
        if self.openapi.is_some() {
            routes = routes.route(openapi_path, get(openapi));
        }
        routes.with_state(self)
    }
}

/// Liveness: any response proves that the runtime still schedules tasks. It must not depend on anything outside the process, or
/// a database outage would restart every service.
///
/// With `?of=program` it is the liveness of the program beside a sidecar. An older sidecar ignores the query, whereas its 404 for
/// another path would restart a healthy program.
async fn live(State(admin): State<Admin>, RawQuery(query): RawQuery) -> impl IntoResponse {
    let is_live = !(query.as_deref() == Some("of=program") && admin.readiness.program_needs_restart());
    let status = if is_live { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, Json(json!({ "live": is_live })))
}

async fn ready(State(admin): State<Admin>) -> impl IntoResponse {
    let report = admin.readiness.report();
    let status = if report.ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, [(header::CACHE_CONTROL, "no-store")], Json(report))
}

async fn metrics(State(admin): State<Admin>) -> impl IntoResponse {
    ([(header::CONTENT_TYPE, METRICS_MEDIA_TYPE)], admin.metrics.as_ref().map(Exposition::render).unwrap_or_default())
}

async fn openapi(State(admin): State<Admin>) -> Response {
    Json(admin.openapi.as_deref()).into_response()
}
