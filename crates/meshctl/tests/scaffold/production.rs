//! Runs a new project of each language as production would: traced, behind a pooler and a firewall, and with a provider that fails.

mod provider;
mod surroundings;

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use rig::{checkout, http, until};
use sagamesh_testkit::wait::elapse;
use serde_json::json;
use uuid::Uuid;

use super::Generated;
use provider::Provider;
use surroundings::Deployment;

/// The table `entry` has a row for each step of a payment, with the statement that wrote it and the start of its transaction.
/// A default that read the transaction's id would make every handler run alone.
const TABLE: &str = "create table if not exists entry (id uuid, kind text, begun timestamptz default now(),
                                                       statement text default current_query());";
const BURST: u128 = 200;
const OUTAGE: Duration = Duration::from_secs(30);
const QUIET: Duration = Duration::from_mins(2);

#[tokio::test(flavor = "multi_thread")]
async fn in_python() {
    let parent = tempfile::tempdir().unwrap();
    let project = Generated::init(parent.path(), "till", "--language python --service payments --no-sync");
    let pins = std::fs::read_to_string(checkout("libraries/python/requirements-dev.txt")).unwrap();
    let tracing: String = pins.split_inclusive('\n').filter(|pin| pin.starts_with("opentelemetry-")).collect();
    project.write("requirements.txt", &(project.read("requirements.txt") + &tracing));
    project.write("services/payments.sql", TABLE);
    let code = [include_str!("production/payments.py.in"), "if __name__"].concat();
    project.replace_first("services/payments.py", "if __name__", &code);
    project.run(0, "meshctl sync");
    live(&project, &[&project.path(".venv/bin/python"), "-m", "services.payments"], true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_typescript() {
    let parent = tempfile::tempdir().unwrap();
    let project = Generated::init(parent.path(), "till", "--language typescript --service payments --no-sync");
    let pins: serde_json::Value =
        std::fs::read_to_string(checkout("libraries/typescript/package.json")).unwrap().parse().unwrap();
    let pin = |name: String| format!("\"{name}\": {}, ", pins["devDependencies"][&name]);
    let tracing = ["api", "context-async-hooks", "instrumentation-pg", "sdk-trace"]
        .map(|name| pin(format!("@opentelemetry/{name}")));
    project.replace_first("package.json", "\"pg\":", &(tracing.concat() + "\"pg\":"));
    project.write("tracing.cjs", include_str!("production/tracing.cjs.in"));
    project.write("payments.sql", TABLE);
    let code = [include_str!("production/payments.ts.in"), "if (sagamesh.isMain("].concat();
    project.replace_first("payments.ts", "if (sagamesh.isMain(", &code);
    project.run(0, "meshctl sync");
    live(&project, &["node", "--import", "./tracing.cjs", "payments.ts"], true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_rust() {
    let parent = tempfile::tempdir().unwrap();
    let project = Generated::init(parent.path(), "till", "--service payments --no-sync");
    project.replace_first(
        "services/payments/Cargo.toml",
        "sagamesh.workspace = true",
        r#"sagamesh = { workspace = true, features = ["otlp"] }"#,
    );
    project.run(0, "meshctl new event PaymentRequested --service payments --no-sync");
    project.write("services/payments/migrations/0001_entry.sql", TABLE);
    project.write("services/payments/src/handlers.rs", include_str!("production/payments.rs.in"));
    let main = "services/payments/src/main.rs";
    project.replace_first(main, "use sagamesh::Service;", "mod handlers;\n\nuse handlers::*;\nuse sagamesh::Service;");
    let parts = r#"sqlx::migrate!()).post("/payments", RequestPayment).subscribe(NotePayment).subscribe_call(Charge)"#;
    project.replace_first(main, "sqlx::migrate!())", parts);
    project.run(0, "meshctl sync");
    live(&project, &[&project.path("target/debug/payments")], false).await;
}

/// Goes through a burst, the provider's outage, a quiet spell and another burst, and probes readiness throughout.
async fn live(project: &Generated, command: &[&str], is_on_library: bool) {
    let (provider, address) = Provider::start().await;
    let project = project.0.clone().env("PROVIDER", address.to_string());
    let project = project.env("MESH_OTLP_ENDPOINT", format!("http://{address}"));
    let service = Deployment::start(project, command, is_on_library).await;
    let day = async {
        burst(&service, 0).await;
        until_charged(&service, 1).await;

        provider.is_down.store(true, Ordering::Relaxed);
        tokio::join!(burst(&service, 1), elapse(OUTAGE));
        provider.is_down.store(false, Ordering::Relaxed);
        until_charged(&service, 2).await;

        elapse(QUIET).await;
        burst(&service, 2).await;
        until_charged(&service, 3).await;
    };
    let probes = async {
        loop {
            service.check_readiness().await.unwrap();
            elapse(Duration::from_millis(500)).await;
        }
    };
    tokio::select! {
        () = day => {}
        () = probes => {}
    }

    let keys = Vec::from_iter(provider.charges.lock().unwrap().values().map(BTreeSet::len));
    assert_eq!(keys, [1; 3 * BURST as usize], "each payment is charged under one key");
    until(&service.database, "select count(*) from mesh.dead_letter", 0).await;
    assert!(provider.has_traces.load(Ordering::Relaxed));
    if is_on_library {
        until(&service.database, "select bool_and(statement like '%traceparent%') from entry", true).await;
    }
}

/// Sends the requests of one burst, of which none may fail.
async fn burst(service: &Deployment, round: u128) {
    let client = http::client();
    let url = format!("http://{}/payments", service.api);
    let request = async |n| {
        let id = uuid::Builder::from_random_bytes(Uuid::from_u128(n).into_bytes()).into_uuid();
        let answer = client.post(&url).json(&json!({ "id": id })).timeout(rig::PATIENCE).send().await.unwrap();
        assert!(answer.status().is_success(), "{:?}\n{}", answer.text().await, service.logs());
    };
    stream::iter(round * BURST..(round + 1) * BURST).for_each_concurrent(32, request).await;
}

/// Waits until every payment of these bursts was noted and charged once. The last burst has to have shared transactions.
async fn until_charged(service: &Deployment, bursts: u128) {
    let entries = "select string_agg(concat_ws(' ', kind, entries, payments), ', ' order by kind)
                   from (select kind, count(*) as entries, count(distinct id) as payments from entry group by kind) counted";
    let n = bursts * BURST;
    until(&service.database, entries, format!("charged {n} {n}, noted {n} {n}")).await;
    let last = format!("select begun from entry where kind = 'noted' order by id desc limit {BURST}");
    until(&service.database, &format!("select count(distinct begun) < count(*) from ({last}) burst"), true).await;
}
