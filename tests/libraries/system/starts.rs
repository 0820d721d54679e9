//! Tests a build that does not start: the trial before its subscribers are declared, and what `doctor` says afterwards.

use std::time::Duration;

use envelope::Timestamp;
use protocol::nats::AWAITED_FOR;
use rig::Project;
use sagamesh_testkit::ChildProcess;
use serde_json::{Value, json};
use tokio::net::TcpListener;

pub(crate) const CHARGE: &str = "subscribers.charge = { event = 'shop.placed.v1', url = '/charge' }\n";

/// Starts a program that answers every request, and returns its address.
pub(crate) async fn program() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async { axum::serve(listener, axum::Router::new().fallback(async || "")).await });
    address
}

#[tokio::test]
async fn a_build_passes_only_with_its_tables_and_its_program_and_needs_no_consumer() {
    let mut project = Project::without_cargo().env("MESH_SUBSCRIBERS_TOML", CHARGE).env("SAGAMESH_TRY_START", "1");
    let (nats, _postgres) = project.start_servers("bank").await;
    let with_program = project.clone().env("MESH_PROGRAM_URL", program().await);

    let unmigrated = with_program.expect(3, "sidecar bank describe").await.err;
    assert!(unmigrated.contains("migrate"), "{unmigrated}");
    with_program.expect(0, "sidecar bank migrate").await;
    assert!(with_program.expect(0, "sidecar bank describe").await.out.contains("this build can start"));
    let alone = project.env("MESH_PROGRAM_URL", "http://127.0.0.1:1").expect(1, "sidecar bank describe").await.err;
    assert!(alone.contains("has not started in 1s"), "{alone}");

    // The upgrade may be what brings NATS back.
    nats.term().await.unwrap();
    assert!(with_program.expect(0, "sidecar bank describe").await.err.contains("the NATS key was not tried"));
}

#[tokio::test]
async fn doctor_fails_when_a_new_subscriber_has_had_no_replica_for_forty_seconds() {
    let mut project = Project::without_cargo();
    let (nats, _postgres) = project.start_servers("bank").await;
    project
        .write("mesh.toml", "project.name = 'bank'\nservices.bank = { command = ['none'], subscribers = 'bank.toml' }");
    let deploy = async |subscribers: &str| {
        project.write("bank.toml", subscribers);
        project.expect(0, "sync").await;
        project.expect(0, "streams apply").await;
    };
    deploy(CHARGE).await;
    project.expect(0, "sidecar bank migrate").await;
    let old = project.program("sidecar bank").env("MESH_SUBSCRIBERS_TOML", CHARGE).env("MESH_LISTEN", "127.0.0.1:0");
    let _old = ChildProcess::spawn(old.env("MESH_PROGRAM_URL", program().await)).unwrap();
    deploy(&(CHARGE.to_owned() + &CHARGE.replace("charge", "audit"))).await;
    let findings = project.until("doctor", |ran| ran.out.contains("subscriber bank/audit")).await.out;
    assert!(!findings.contains("FAILED   subscriber"), "{findings}");

    let client = nats.admin().await.unwrap();
    let info = client.request("$JS.API.CONSUMER.INFO.EVT.bank", "".into()).await.unwrap();
    let mut info: Value = serde_json::from_slice(&info.payload).unwrap();
    let now = Timestamp::from_rfc3339(info["ts"].as_str().unwrap()).unwrap().as_offset();
    info["config"]["metadata"]["mesh.awaited.audit"] =
        json!(Timestamp::from_offset(now + AWAITED_FOR - Duration::from_secs(41)));
    let backdated = json!({ "stream_name": "EVT", "config": info["config"] });
    client.request("$JS.API.CONSUMER.CREATE.EVT.bank", backdated.to_string().into()).await.unwrap();
    let findings = project.expect(1, "doctor").await.out;
    assert!(findings.contains("FAILED   subscriber bank/audit") && findings.contains("helm rollback"), "{findings}");
}
