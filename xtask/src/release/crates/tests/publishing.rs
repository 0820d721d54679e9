//! Runs `publish.sh` with the real Cargo, against a small registry that limits new crates.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use axum::body::Bytes;
use axum::extract::State;
use axum::http::{StatusCode, Uri};
use axum::routing::{get, put};
use axum::{Json, Router};
use serde_json::{Value, json};

use crate::release::crates::publishing_script;
use crate::tree::with_folder;

struct Registry {
    url: String,
    /// The script's `sleep` adds a line with its seconds to this file, and returns at once.
    slept: PathBuf,
    published: Mutex<Vec<String>>,
}

impl Registry {
    fn seconds_slept(&self) -> usize {
        fs::read_to_string(&self.slept).unwrap_or_default().lines().map(|line| line.parse::<usize>().unwrap()).sum()
    }
}

/// The body begins with the length of a JSON document about the crate.
async fn upload(State(registry): State<Arc<Registry>>, body: Bytes) -> (StatusCode, Json<Value>) {
    let about: Value = serde_json::Deserializer::from_slice(&body[4..]).into_iter().next().unwrap().unwrap();
    let refusal = |status, detail: &str| (status, Json(json!({ "errors": [{ "detail": detail }] })));
    let mut published = registry.published.lock().unwrap();
    if about["name"] == "taken" {
        return refusal(StatusCode::FORBIDDEN, "this crate has another owner");
    }
    if published.len() >= 5 + registry.seconds_slept() / 600 {
        return refusal(StatusCode::TOO_MANY_REQUESTS, "too many new crates");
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

async fn publish(folder: &Path, registry: &Registry, crates: &[String]) -> std::process::Output {
    let write = |path: &str, text: &str| fs::write(with_folder(folder.join(path)).unwrap(), text).unwrap();
    write("Cargo.toml", "[workspace]\nresolver = '3'\nmembers = ['crates/*']");
    for name in crates {
        write(&format!("crates/{name}/Cargo.toml"), &format!("[package]\nname = '{name}'\nversion = '1.0.0'"));
        write(&format!("crates/{name}/src/lib.rs"), "");
    }
    write("publish.sh", &publishing_script(crates));
    write("bin/sleep", &format!("#!/bin/sh\necho $1 >>'{}'\n", registry.slept.display()));
    fs::set_permissions(folder.join("bin/sleep"), fs::Permissions::from_mode(0o755)).unwrap();
    let mut script = tokio::process::Command::new("sh");
    script.arg(folder.join("publish.sh")).args(["--registry", "small", "--no-verify"]);
    script.env("PATH", format!("{}:{}", folder.join("bin").display(), std::env::var("PATH").unwrap()));
    script.env("CARGO_HOME", folder.join("home")).env("CARGO_TARGET_DIR", folder.join("target"));
    script.env("CARGO_REGISTRIES_SMALL_INDEX", format!("sparse+{}/", registry.url)).env("no_proxy", "127.0.0.1");
    script.env("CARGO_REGISTRIES_SMALL_TOKEN", "any").env_remove("CARGO_NET_OFFLINE").output().await.unwrap()
}

#[tokio::test]
async fn publishing_waits_for_the_limit_skips_what_is_there_and_stops_at_another_error() {
    let folder = testkit::scratch::dir("publish").unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let registry = Arc::new(Registry { url, slept: folder.path().join("slept"), published: Mutex::default() });
    let routes = Router::new().route("/api/v1/crates/new", put(upload)).fallback(get(index));
    tokio::spawn(axum::serve(listener, routes.with_state(Arc::clone(&registry))).into_future());

    let seven: Vec<String> = (1..=7).map(|number| format!("part{number}")).collect();
    let output = publish(folder.path(), &registry, &seven).await;
    assert!(output.status.success(), "{output:?}");
    assert_eq!(registry.seconds_slept(), 1_200, "ten minutes for each of the sixth and the seventh");

    let output = publish(folder.path(), &registry, &["part7", "taken", "last"].map(String::from)).await;
    assert!(
        !output.status.success() && String::from_utf8_lossy(&output.stderr).contains("another owner"),
        "{output:?}"
    );
    assert_eq!(*registry.published.lock().unwrap(), seven);
}
