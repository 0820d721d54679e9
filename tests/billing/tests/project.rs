//! Runs the project under `meshctl dev`, against a gateway that declines the first charge.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};

use reqwest::StatusCode;
use rig::{Dev, Project};
use serde_json::json;

const EMAIL: &str = "ada@example.org";

/// Waits until `flows show` prints what `is_ready` accepts.
async fn until_shown(dev: &Dev, flow: &str, is_ready: impl Fn(&str) -> bool) -> String {
    dev.until(&format!("flows show {flow} --unfold"), |shown| shown.code == 0 && is_ready(&shown.out)).await.out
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
    let project = Project::at(env!("CARGO_MANIFEST_DIR"));
    let dev = Dev::new(&project.env("CHARGES_GATEWAY", gateway().await).env("NO_PROXY", "127.0.0.1"));
    for line in ["check --no-build", "dev --detach --no-build"] {
        dev.expect(0, line).await;
    }
    let reply =
        dev.post("subscriptions", "/subscriptions", json!({ "email": EMAIL, "cents": 900, "period_seconds": 1 })).await;
    let id = reply["subscription_id"].as_str().unwrap();
    dev.post("charges", &format!("/subscriptions/{id}/card"), json!({})).await;
    // The states and the schedule are separate reads, so the view can have one before the other.
    let awaited = ["InvoicePaid", "scheduled: ChargeRequested", r#""declines":1"#];
    let shown = until_shown(&dev, id, |shown| awaited.iter().all(|text| shown.contains(text))).await;
    assert!(shown.contains(r#""email":"[masked]""#) && !shown.contains(EMAIL), "{shown}");

    let declined = shown.lines().find(|line| line.contains(r#""declines":1"#)).unwrap();
    let invoice = declined.split_whitespace().nth(1).unwrap().trim_end_matches(',');
    dev.post("charges", &format!("/invoices/{invoice}/transfer"), json!({})).await;
    dev.post("subscriptions", &format!("/subscriptions/{id}/cancel"), json!({})).await;
    until_shown(&dev, invoice, |shown| shown.contains("finished with InvoicePaid")).await;
    until_shown(&dev, id, |shown| {
        let count = |event: &str| shown.matches(&format!("  {event} ")).count();
        // The transfer's flow has the remaining payment.
        count("SubscriptionEnded") == 1
            && count("InvoicePaid") + 1 == count("InvoiceIssued")
            && !shown.contains("owes")
            && !shown.contains("waits for")
    })
    .await;

    let file = dev.home.path().join("flows.jsonl").display().to_string();
    dev.expect(0, &format!("capture {id} {invoice} -o {file}")).await;
    assert!(!fs::read_to_string(&file).unwrap().contains(EMAIL));
    dev.expect(0, &format!("replay {file} --no-build")).await;
    let explored = dev.expect(0, &format!("explore {file} --races --no-build --output {file}.failed")).await.out;
    assert_eq!(explored.matches("; failed: 0;").count(), 3, "{explored}");
}
