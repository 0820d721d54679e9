//! The HTTP surface: the guard in front of every route, the probes and `/metrics`.

mod api;
mod live;

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::extract::{ConnectInfo, DefaultBodyLimit, Request, State};
use axum::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderName, HeaderValue};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::get;

use crate::access::Access;
use crate::error::Error;
use crate::pages;
use crate::prefix::PathPrefix;
use crate::state::Observer;

const BODY_BYTES_MAX: usize = 64 << 10;
/// Kubernetes and Prometheus call these by the pod's address and without a token. They show names and counts only.
const UNAUTHENTICATED: [&str; 3] = ["/livez", "/readyz", "/metrics"];

/// Set on every response that does not set them itself.
const HEADERS: [(HeaderName, &str); 5] = [
    (
        CONTENT_SECURITY_POLICY,
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; \
         form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    ),
    (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    // With `no-referrer`, a browser would send our own forms with `Origin: null`.
    (REFERRER_POLICY, "same-origin"),
    (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
    (CACHE_CONTROL, "no-store"),
];

pub(crate) fn router(observer: &Observer, access: Access, prefix: PathPrefix) -> Router {
    let routes = Router::new()
        .route("/livez", get("ok\n"))
        .route("/readyz", get(ready))
        .route("/metrics", get(metrics))
        .nest("/api/v1", api::router())
        .with_state(observer.clone())
        .merge(pages::router(observer.clone()))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .layer(middleware::from_fn_with_state(Arc::new(access), guard));
    // A router's layers run after it has chosen a route, so the prefix is stripped by one around it.
    Router::new().fallback_service(routes).layer(middleware::from_fn_with_state(prefix, strip_prefix))
}

/// Serves every route with and without the prefix: some proxies strip it, and probes do not know it.
async fn strip_prefix(State(prefix): State<PathPrefix>, mut request: Request, next: Next) -> Response {
    if let Some(uri) = prefix.strip(request.uri()).filter(|_| !UNAUTHENTICATED.contains(&request.uri().path())) {
        *request.uri_mut() = uri;
    }
    request.extensions_mut().insert(prefix);
    next.run(request).await
}

async fn guard(
    State(access): State<Arc<Access>>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    mut request: Request,
    next: Next,
) -> Response {
    let mut response = match admit(&access, peer, &mut request) {
        Ok(()) => next.run(request).await,
        Err(error) => error.into_response(),
    };
    for (name, value) in HEADERS {
        response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
    }
    response
}

fn admit(access: &Access, peer: SocketAddr, request: &mut Request) -> Result<(), Error> {
    if access.authenticates() && UNAUTHENTICATED.contains(&request.uri().path()) {
        return Ok(());
    }
    access.check_site(request.method(), request.headers())?;
    let caller = access.identify(peer.ip(), request.headers())?;
    request.extensions_mut().insert(caller);
    Ok(())
}

/// Ready means that the read model can be read. The page is needed most while NATS is down.
async fn ready(State(observer): State<Observer>) -> Result<&'static str, Error> {
    observer.store.checkpoint().await?;
    Ok("ok\n")
}

async fn metrics(State(observer): State<Observer>) -> Result<impl IntoResponse, Error> {
    let categories = observer.store.categories().await?;
    let parts = observer.store.overdue_parts().await?;
    let text = observer.metrics.render(&observer.status(), &categories, &parts);
    Ok(([(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text))
}
