//! Runs the project under `meshctl dev`, against a gateway that declines the first charge.
#![expect(clippy::unwrap_used, reason = "a step of a test that fails is a failed test")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use reqwest::StatusCode;
use serde_json::{Value, json};
use testkit::wait;

const EMAIL: &str = "ada@example.org";

/// A run of `meshctl dev`, stopped also when the test fails.
struct Dev {
    state: PathBuf,
    gateway: String,
}

impl Dev {
    fn meshctl(&self, line: &str) -> Result<String, String> {
        let program = Path::new(env!("CARGO_BIN_EXE_charges")).with_file_name("meshctl");
        let mut command = Command::new(program);
        command.env("MESH_STATE_DIR", &self.state).env("CHARGES_GATEWAY", &self.gateway).env("NO_PROXY", "127.0.0.1");
        let output = command.args(line.split(' ')).output().map_err(|error| format!("build meshctl first: {error}"))?;
        let printed = String::from_utf8(output.stdout).unwrap();
        if output.status.success() { Ok(printed) } else { Err(printed + &String::from_utf8_lossy(&output.stderr)) }
    }

    async fn post(&self, service: &str, path: &str, body: Value) -> Value {
        let record: Value = serde_json::from_slice(&fs::read(self.state.join("dev.json")).unwrap()).unwrap();
        let url = format!("{}{path}", record["services"][service][0]["http_url"].as_str().unwrap());
        let reply = reqwest::Client::builder().no_proxy().build().unwrap().post(url).json(&body).send().await.unwrap();
        reply.error_for_status().unwrap().json().await.unwrap_or_default()
    }

    /// Waits until `flows show` prints what `is_ready` accepts.
    async fn shown(&self, flow: &str, is_ready: impl Fn(&str) -> bool) -> String {
        let shown = wait::until("the flow", Duration::from_secs(60), || async {
            let shown = self.meshctl(&format!("flows show {flow} --unfold"))?;
            if is_ready(&shown) { Ok(shown) } else { Err(shown) }
        });
        shown.await.unwrap()
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        let _ = self.meshctl("dev stop");
        // Under root, PostgreSQL's data lives in a separate directory that its account can access.
        let _ = fs::read_link(self.state.join("postgres")).and_then(fs::remove_dir_all);
    }
}

async fn gateway() -> String {
    static HAS_DECLINED: AtomicBool = AtomicBool::new(false);
    let charge =
        async || if HAS_DECLINED.swap(true, Ordering::Relaxed) { StatusCode::OK } else { StatusCode::PAYMENT_REQUIRED };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(
        axum::serve(listener, axum::Router::new().route("/charges", axum::routing::post(charge))).into_future(),
    );
    url
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_subscription_is_billed_shown_with_masked_state_and_replayed() {
    let home = testkit::scratch::dir("billing").unwrap();
    let dev = Dev { state: home.path().join("state"), gateway: gateway().await };
    for line in ["sync --check --no-build", "contracts check", "graph --check", "dev --detach --no-build"] {
        dev.meshctl(line).unwrap();
    }
    let reply =
        dev.post("subscriptions", "/subscriptions", json!({ "email": EMAIL, "cents": 900, "period_seconds": 1 })).await;
    let id = reply["subscription_id"].as_str().unwrap();
    dev.post("charges", &format!("/subscriptions/{id}/card"), json!({})).await;
    // The states and the schedule are separate reads, so the view can have one before the other.
    let awaited = ["InvoicePaid", "scheduled: ChargeRequested", r#""declines":1"#];
    let shown = dev.shown(id, |shown| awaited.iter().all(|text| shown.contains(text))).await;
    assert!(shown.contains(r#""email":"[masked]""#) && !shown.contains(EMAIL), "{shown}");

    let declined = shown.lines().find(|line| line.contains(r#""declines":1"#)).unwrap();
    let invoice = declined.split_whitespace().nth(1).unwrap().trim_end_matches(',');
    dev.post("charges", &format!("/invoices/{invoice}/transfer"), json!({})).await;
    dev.post("subscriptions", &format!("/subscriptions/{id}/cancel"), json!({})).await;
    dev.shown(invoice, |shown| shown.contains("finished with InvoicePaid")).await;
    dev.shown(id, |shown| {
        let count = |event: &str| shown.matches(&format!("  {event} ")).count();
        // The transfer's flow has the remaining payment.
        count("SubscriptionEnded") == 1
            && count("InvoicePaid") + 1 == count("InvoiceIssued")
            && !shown.contains("owes")
            && !shown.contains("waits for")
    })
    .await;

    let file = home.path().join("flows.jsonl").display().to_string();
    dev.meshctl(&format!("capture {id} {invoice} -o {file}")).unwrap();
    assert!(!fs::read_to_string(&file).unwrap().contains(EMAIL));
    dev.meshctl(&format!("replay {file} --no-build")).unwrap();
    let explored = dev.meshctl(&format!("explore {file} --races --no-build --output {file}.failed")).unwrap();
    assert_eq!(explored.matches("; failed: 0;").count(), 3, "{explored}");
}
