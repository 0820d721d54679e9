//! Starts `meshctl observer`, and reads its API and its pages.

use std::path::Path;

use reqwest::{Method, RequestBuilder};
use sagamesh_testkit::{ChildProcess, Program, TestDatabase, wait};
use serde_json::Value;

use crate::{PATIENCE, http, meshctl_program};

/// The token that may only read.
pub const VIEWER_TOKEN: &str = "the-token-of-a-viewer";
/// The token that may also act.
pub const OPERATOR_TOKEN: &str = "the-token-of-an-operator";
/// The flags with which an observer accepts both tokens.
pub const TOKENS: [&str; 4] = ["--viewer-tokens", VIEWER_TOKEN, "--operator-tokens", OPERATOR_TOKEN];

/// An empty database for an observer.
pub async fn database() -> TestDatabase {
    sagamesh_testkit::database("empty", async |_| Ok::<_, std::io::Error>(())).await.unwrap()
}

/// An HTTP client of the observer. It sends the operator's token by default.
#[derive(Debug, Clone)]
pub struct Api {
    /// The observer's address.
    pub url: String,
    /// A client for requests without a token.
    pub http: reqwest::Client,
    token: &'static str,
}

impl Api {
    /// A client of the observer at this address.
    pub fn new(url: &str) -> Self {
        Self { url: url.to_owned(), http: http::client(), token: OPERATOR_TOKEN }
    }

    /// The same client with the viewer's token.
    pub fn viewer(&self) -> Self {
        Self { token: VIEWER_TOKEN, ..self.clone() }
    }

    /// A request with the token.
    pub fn request(&self, method: Method, path: &str) -> RequestBuilder {
        self.http.request(method, format!("{}{path}", self.url)).bearer_auth(self.token)
    }

    /// Gets a page that has to exist.
    pub async fn text(&self, path: &str) -> String {
        let response = self.request(Method::GET, path).send().await.unwrap();
        let status = response.status();
        let text = response.text().await.unwrap();
        assert_eq!(status, 200, "{path}: {text}");
        text
    }

    /// Gets a path of the API that has to exist.
    pub async fn get(&self, path: &str) -> Value {
        serde_json::from_str(&self.text(&format!("/api/v1/{path}")).await).unwrap()
    }

    /// Posts to a path of the API, and returns the status and the body.
    pub async fn post(&self, path: &str, body: &Value) -> (u16, Value) {
        reply(self.request(Method::POST, &format!("/api/v1/{path}")).json(body)).await
    }

    /// Waits until `is_right` accepts what a path of the API returns.
    pub async fn until(&self, path: &str, is_right: impl Fn(&Value) -> bool) -> Value {
        let found = wait::until(path, PATIENCE, || async {
            let (status, body) = reply(self.request(Method::GET, &format!("/api/v1/{path}"))).await;
            if status == 200 && is_right(&body) { Ok(body) } else { Err(body) }
        });
        found.await.map_err(|late| late.to_string()).unwrap()
    }

    /// Waits until a page has all these texts. A flow's page leaves out what a service does not report within a second.
    pub async fn until_text(&self, path: &str, texts: &[&str]) -> String {
        let found = wait::until(path, PATIENCE, || async {
            let page = self.text(path).await;
            if texts.iter().all(|text| page.contains(text)) { Ok(page) } else { Err(page) }
        });
        found.await.unwrap()
    }

    /// Waits until the observer is live at this sequence of the stream.
    pub async fn has_read(&self, sequence: u64) -> Value {
        self.until("status", |status| status["state"] == "live" && status["sequence"] == sequence).await
    }

    /// The rows of all pages.
    pub async fn flows(&self, query: &str) -> Vec<Value> {
        let mut flows = Vec::new();
        let mut cursor = String::new();
        loop {
            let page = self.get(&format!("flows?{query}&cursor={cursor}")).await;
            flows.extend(page["flows"].as_array().unwrap().iter().cloned());
            let Some(next) = page["next_cursor"].as_str() else { return flows };
            cursor = next.to_owned();
        }
    }
}

/// Sends a request, and returns the status and the body.
pub async fn reply(request: RequestBuilder) -> (u16, Value) {
    let response = request.send().await.unwrap();
    (response.status().as_u16(), response.json().await.unwrap_or_default())
}

/// Starts `meshctl observer` on a free port.
pub async fn observe(nats: &str, creds: Option<&Path>, database: &TestDatabase, flags: &[&str]) -> (ChildProcess, Api) {
    let program = Program::new("observer", meshctl_program())
        .args(["observer", "--listen", "127.0.0.1:0"])
        .args(flags)
        .clear_env()
        .current_dir(std::env::temp_dir())
        .env("OBSERVER_DATABASE_URL", database.url())
        .env("MESH_NATS_URL", nats);
    let program = creds.into_iter().fold(program, |program, creds| program.env("MESH_NATS_CREDS", creds));
    let process = ChildProcess::spawn(program).unwrap();
    let url = wait::until("the observer's address", PATIENCE, || async {
        let log = process.log_tail(50);
        assert!(process.is_running(), "{log}");
        log.lines().find_map(|line| line.strip_prefix("the observer is at ")).map(str::to_owned).ok_or(log)
    });
    let api = Api::new(&url.await.unwrap());
    (process, api)
}
