//! A run of `meshctl dev` with the mock bank.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use reqwest::{Client, Method};
use serde_json::{Value, json};
use testkit::wait;

const PATIENCE: Duration = Duration::from_secs(60);

/// It is stopped also when the test fails.
pub(crate) struct Dev {
    state: PathBuf,
    bank: String,
}

impl Dev {
    pub(crate) async fn start(state: PathBuf) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let dev = Self { state, bank: format!("http://{}", listener.local_addr().unwrap()) };
        tokio::spawn(axum::serve(listener, crate::bank::routes()).into_future());
        dev.meshctl("dev --detach --no-build").unwrap();
        dev
    }

    /// Returns the output, as an error if the exit code is not 0.
    pub(crate) fn meshctl(&self, line: &str) -> Result<String, String> {
        let mut command = Command::new(Path::new(env!("CARGO_BIN_EXE_checkout")).with_file_name("meshctl"));
        command.env("MESH_STATE_DIR", &self.state).env("PAYOUTS_BANK_URL", &self.bank).env("NO_PROXY", "127.0.0.1");
        let output = command.args(line.split(' ')).output().map_err(|error| format!("build meshctl first: {error}"))?;
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        if output.status.success() { Ok(printed) } else { Err(printed) }
    }

    /// Repeats a command until it prints all of `expected`, and returns its result.
    pub(crate) async fn until_printed(&self, line: &str, expected: &[&str]) -> Result<String, String> {
        self.until(line, |printed| expected.iter().all(|text| printed.contains(text))).await
    }

    /// Repeats a command until `is_ready` accepts its output, and returns its result.
    pub(crate) async fn until(&self, line: &str, is_ready: impl Fn(&str) -> bool) -> Result<String, String> {
        let printed = wait::until(line, PATIENCE, || async {
            let result = self.meshctl(line);
            let (Ok(printed) | Err(printed)) = result.clone();
            if is_ready(&printed) { Ok(result) } else { Err(printed) }
        });
        printed.await.unwrap()
    }

    /// Sends a request to a service, or to `bank`.
    pub(crate) async fn request(&self, method: Method, to: &str, path: &str, body: Value) -> Value {
        let record: Value = serde_json::from_slice(&fs::read(self.state.join("dev.json")).unwrap()).unwrap();
        let url = if to == "bank" { &self.bank } else { record["services"][to][0]["http_url"].as_str().unwrap() };
        let request = Client::builder().no_proxy().build().unwrap().request(method, format!("{url}{path}"));
        request.json(&body).send().await.unwrap().error_for_status().unwrap().json().await.unwrap_or_default()
    }

    /// Places an order with 100 cents for each seller, and returns its id.
    pub(crate) async fn order(&self, sellers: &[&str]) -> String {
        let shares = Vec::from_iter(sellers.iter().map(|seller| json!({ "seller": seller, "cents": 100 })));
        let reply = self.request(Method::POST, "checkout", "/orders", json!({ "shares": shares })).await;
        reply["order_id"].as_str().unwrap().to_owned()
    }

    /// Waits until both the bank and the read model have this balance.
    pub(crate) async fn until_balance(&self, seller: &str, cents: i64) {
        let equal = wait::until(seller, PATIENCE, || async {
            let bank = self.request(Method::GET, "bank", &format!("/accounts/{seller}"), json!({})).await;
            let own = self.request(Method::GET, "sellers", &format!("/sellers/{seller}/balance"), json!({})).await;
            if bank["cents"] == cents && own["cents"] == cents { Ok(()) } else { Err(format!("{bank} and {own}")) }
        });
        equal.await.unwrap();
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        let _ = self.meshctl("dev stop");
        // Under root, PostgreSQL's data lives in a separate directory that its account can access.
        let _ = fs::read_link(self.state.join("postgres")).and_then(fs::remove_dir_all);
    }
}
