//! The HTTP server of a service process.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::middleware::from_fn;
use axum::serve::{Listener, ListenerExt};
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::GracefulShutdown;
use hyper_util::service::TowerToHyperService;
use serde_json::Value;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tower_http::catch_panic::CatchPanicLayer;

use super::admin::Admin;
use super::{BODY_BYTES_MAX, Problem, layers};
use crate::base::lifecycle::{Lifecycle, Readiness};
use crate::base::metrics::Exposition;

/// How long a connection may be idle before TCP keepalive probes start.
const KEEPALIVE_TIME: Duration = Duration::from_secs(60);

/// How long a connection may wait for a complete request head. Longer than the idle timeout of proxies, so that they close the
/// connection first, and the server never closes it just as a request arrives.
const HEAD_WAIT_MAX: Duration = Duration::from_secs(75);

/// How long connections wait for start-up before they are served without the service's routes.
const QUICK_START: Duration = Duration::from_millis(500);

/// Merges the service's routes with the operational endpoints, and adds the middleware.
pub(crate) fn router(
    readiness: &Readiness,
    routes: Router,
    openapi: Option<Value>,
    metrics: Option<Exposition>,
) -> Router {
    let admin = Admin { readiness: readiness.clone(), metrics, openapi: openapi.map(Arc::new) };
    routes
        .merge(admin.routes())
        .layer(CatchPanicLayer::custom(layers::panicked))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .layer(from_fn(layers::observe))
}

/// Serves until the soft token; then accepts no connection, lets the requests in flight end, and returns. The hard token
/// ends it at once.
pub(crate) async fn serve(listener: TcpListener, router: Router, lifecycle: Lifecycle) {
    let mut listener = listener.tap_io(prepare);
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(HEAD_WAIT_MAX);
    let connections = GracefulShutdown::new();
    loop {
        let (stream, _) = tokio::select! {
            accepted = listener.accept() => accepted,
            () = lifecycle.soft().cancelled() => break,
        };
        let service = TowerToHyperService::new(router.clone());
        let connection = connections.watch(http.serve_connection(TokioIo::new(stream), service));
        tokio::spawn(async move {
            if let Err(error) = connection.await {
                tracing::debug!(%error, "a connection ended early");
            }
        });
    }
    drop(listener);
    tokio::select! {
        () = connections.shutdown() => {}
        () = lifecycle.hard().cancelled() => {}
    }
}

/// Serves probes while start-up waits for its servers, so that their outage does not get the process restarted.
pub(crate) async fn serve_while_starting(
    listener: &TcpListener,
    readiness: &Readiness,
    metrics: Exposition,
) -> Infallible {
    tokio::time::sleep(QUICK_START).await;
    let starting = Router::new().fallback(async || Problem::unavailable("the service is starting"));
    let router = router(readiness, starting, None, Some(metrics));
    let mut http = http1::Builder::new();
    // The next request may be one for the started service.
    http.keep_alive(false).timer(TokioTimer::new()).header_read_timeout(HEAD_WAIT_MAX);
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                tokio::spawn(http.serve_connection(TokioIo::new(stream), TowerToHyperService::new(router.clone())));
            }
            Err(_) => tokio::time::sleep(QUICK_START).await,
        }
    }
}

/// Sets the socket options of an accepted connection.
fn prepare(connection: &mut TcpStream) {
    // Replies are written whole; waiting for more only delays them.
    let at_once = connection.set_nodelay(true);
    // Detect peers that vanished without closing: each would otherwise hold a socket until the process exits.
    let watched = SockRef::from(&*connection).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE_TIME));
    if let Err(error) = at_once.and(watched) {
        tracing::debug!(%error, "a connection's socket options could not be set");
    }
}

#[cfg(test)]
mod tests;
