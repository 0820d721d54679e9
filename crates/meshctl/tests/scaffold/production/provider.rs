//! A payment provider that can be down. It also stands in for the collector of traces.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use tokio::net::TcpListener;

/// One at a time, the payments that wait after an outage would take longer than their time limit.
const CHARGE_TAKES: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Provider {
    pub(super) is_down: AtomicBool,
    pub(super) has_traces: AtomicBool,
    /// The idempotency keys under which each payment was charged.
    pub(super) charges: Mutex<BTreeMap<String, BTreeSet<String>>>,
}

impl Provider {
    pub(super) async fn start() -> (Arc<Self>, SocketAddr) {
        let provider = Arc::new(Self::default());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let collect = async |State(it): State<Arc<Self>>| it.has_traces.store(true, Ordering::Relaxed);
        let routes = Router::new().route("/charge/{id}/{key}", get(charge)).route("/v1/traces", post(collect));
        let address = listener.local_addr().unwrap();
        tokio::spawn(axum::serve(listener, routes.with_state(Arc::clone(&provider))).into_future());
        (provider, address)
    }
}

async fn charge(State(provider): State<Arc<Provider>>, Path((id, key)): Path<(String, String)>) -> StatusCode {
    if provider.is_down.load(Ordering::Relaxed) {
        return StatusCode::SERVICE_UNAVAILABLE;
    }
    provider.charges.lock().unwrap().entry(id).or_default().insert(key);
    sagamesh_testkit::wait::elapse(CHARGE_TAKES).await;
    StatusCode::OK
}
