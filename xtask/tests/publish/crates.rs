//! A model of Cargo's public registry, of which no server can be installed. It takes five new crates, and then one in ten minutes.

use std::fs;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use axum::body::Bytes;
use axum::extract::State;
use axum::http::{StatusCode, Uri};
use axum::routing::{get, put};
use axum::{Json, Router};
use serde_json::{Value, json};

pub(crate) struct Registry {
    pub(crate) url: String,
    /// Each line of this file has the seconds of one `sleep`.
    slept: PathBuf,
    pub(crate) published: Mutex<Vec<String>>,
}

impl Registry {
    pub(crate) async fn start(slept: PathBuf) -> Arc<Self> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let registry = Arc::new(Self { url, slept, published: Mutex::default() });
        let routes = Router::new().route("/api/v1/crates/new", put(upload)).fallback(get(index));
        tokio::spawn(axum::serve(listener, routes.with_state(Arc::clone(&registry))).into_future());
        registry
    }

    pub(crate) fn seconds_slept(&self) -> usize {
        fs::read_to_string(&self.slept).unwrap_or_default().lines().map(|line| line.parse::<usize>().unwrap()).sum()
    }
}

/// The body begins with the length of a JSON document about the crate.
async fn upload(State(registry): State<Arc<Registry>>, body: Bytes) -> (StatusCode, Json<Value>) {
    let about: Value = serde_json::Deserializer::from_slice(&body[4..]).into_iter().next().unwrap().unwrap();
    let mut published = registry.published.lock().unwrap();
    if published.len() >= 5 + registry.seconds_slept() / 600 {
        return (StatusCode::TOO_MANY_REQUESTS, Json(json!({ "errors": [{ "detail": "too many new crates" }] })));
    }
    published.push(about["name"].as_str().unwrap().to_owned());
    (StatusCode::OK, Json(json!({})))
}

async fn index(State(registry): State<Arc<Registry>>, uri: Uri) -> Result<Json<Value>, StatusCode> {
    match uri.path().rsplit('/').next().unwrap() {
        "config.json" => Ok(Json(json!({ "dl": registry.url, "api": registry.url }))),
        name if registry.published.lock().unwrap().iter().any(|known| known == name) => {
            Ok(Json(json!({ "name": name, "vers": "1.0.0", "deps": [], "features": {}, "cksum": "0".repeat(64) })))
        }
        _ => Err(StatusCode::NOT_FOUND),
    }
}
