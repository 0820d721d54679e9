//! A proxy between a sidecar and its program. It keeps each request but the health checks, so that a test can see batches and repeat
//! a real delivery.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use axum::extract::State;
use axum::http::header::{CONNECTION, CONTENT_LENGTH, HOST, RETRY_AFTER, TRANSFER_ENCODING};
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use tokio::net::TcpListener;

/// A request of the sidecar.
#[derive(Debug, Clone)]
pub(crate) struct Posted {
    pub(crate) path: String,
    pub(crate) headers: HeaderMap,
    pub(crate) body: String,
}

pub(crate) struct Tap {
    pub(crate) address: SocketAddr,
    program: SocketAddr,
    pub(crate) http: reqwest::Client,
    answered: Mutex<Vec<(Posted, StatusCode)>>,
}

impl Tap {
    pub(crate) async fn before(program: SocketAddr) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        // Without reuse, a connection that breaks always means that the program has gone.
        let http = reqwest::Client::builder().no_proxy().pool_max_idle_per_host(0).build().unwrap();
        let tap = Arc::new(Self { address: listener.local_addr().unwrap(), program, http, answered: Mutex::default() });
        let router = axum::Router::new().fallback(forward).with_state(Arc::clone(&tap));
        tokio::spawn(axum::serve(listener, router).into_future());
        tap
    }

    /// The answered requests whose path and body contain these texts, oldest first.
    pub(crate) fn answered(&self, path: &str, body: &str) -> Vec<(Posted, StatusCode)> {
        let all = self.answered.lock().unwrap();
        all.iter().filter(|(posted, _)| posted.path.contains(path) && posted.body.contains(body)).cloned().collect()
    }

    pub(crate) async fn send(&self, posted: Posted) -> reqwest::Result<Response> {
        let request = self.http.post(format!("http://{}{}", self.program, posted.path));
        let response = request.headers(end_to_end(posted.headers)).body(posted.body).send().await?;
        let status = response.status();
        let headers = end_to_end(response.headers().clone());
        Ok((status, headers, response.bytes().await?).into_response())
    }
}

fn end_to_end(mut headers: HeaderMap) -> HeaderMap {
    for name in [CONNECTION, CONTENT_LENGTH, HOST, TRANSFER_ENCODING] {
        headers.remove(name);
    }
    headers
}

async fn forward(State(tap): State<Arc<Tap>>, uri: Uri, headers: HeaderMap, body: String) -> Response {
    let posted = Posted { path: uri.to_string(), headers, body };
    match tap.send(posted.clone()).await {
        Ok(response) => {
            if posted.path != "/mesh/health/program" {
                tap.answered.lock().unwrap().push((posted, response.status()));
            }
            response
        }
        // As without a proxy, a program that is down uses no attempt, and one that dies during a request uses one.
        Err(error) if error.is_connect() => (StatusCode::SERVICE_UNAVAILABLE, [(RETRY_AFTER, "1")]).into_response(),
        Err(_) => StatusCode::BAD_GATEWAY.into_response(),
    }
}
