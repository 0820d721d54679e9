//! Tests what the tools say and do about a service that is down for longer than the stream keeps its events.

use std::time::Duration;

use async_nats::jetstream::{self, stream::Config};
use rig::Project;
use sagamesh_testkit::{ChildProcess, wait};

use crate::starts::{CHARGE, program};

#[tokio::test]
async fn doctor_names_an_abandoned_consumer_and_then_its_gap_until_that_is_accepted() {
    let mut project = Project::without_cargo();
    let (nats, _postgres) = project.start_servers("bank").await;
    project
        .write("mesh.toml", "project.name = 'bank'\nservices.bank = { command = ['none'], subscribers = 'bank.toml' }");
    project.write("bank.toml", CHARGE);
    for command in ["sync", "streams apply", "sidecar bank migrate"] {
        project.expect(0, command).await;
    }
    let jetstream = jetstream::new(nats.admin().await.unwrap());
    let info = async || jetstream.get_stream("EVT").await.unwrap().cached_info().clone();
    let usual = info().await.config;
    let set_age = async |max_age| {
        let config = Config { max_age, duplicate_window: max_age, ..info().await.config };
        jetstream.update_stream(config).await.unwrap();
    };
    let publish = async || jetstream.publish("evt.shop.placed.v1.0", "{}".into()).await.unwrap().await.unwrap();

    set_age(Duration::from_secs(20)).await;
    publish().await;
    project.until_printed("streams retain", "longer than declared; bank has events waiting").await;
    let findings = project.expect(1, "doctor").await.out;
    for check in ["space of EVT", "retention for bank"] {
        let text = findings.split_once(check).map_or("", |(_, rest)| rest);
        assert!(text.contains("meshctl retire service bank"), "{findings}");
    }

    set_age(Duration::from_millis(100)).await;
    let emptied = wait::until("an empty stream", Duration::from_secs(60), || async {
        (info().await.state.messages == 0).then_some(()).ok_or("it has events")
    });
    emptied.await.unwrap();
    jetstream.update_stream(usual).await.unwrap();
    publish().await;
    let sidecar =
        project.program("sidecar bank").env("MESH_SUBSCRIBERS_TOML", CHARGE).env("MESH_LISTEN", "127.0.0.1:0");
    let _sidecar = ChildProcess::spawn(sidecar.env("MESH_PROGRAM_URL", program().await)).unwrap();
    let (code, findings) = project.until_printed("doctor", "FAILED   expired events of bank").await;
    assert!(code == 1 && findings.contains("1 events wait"), "{findings}");

    let accept = "streams accept-gap bank --because INC-12 --yes";
    project.expect(0, accept).await.assert_printed("bank goes on");
    project
        .until("doctor", |ran| ran.out.contains("0 events wait, 0 are") && !ran.out.contains("expired events"))
        .await;
    project.expect(1, accept).await.assert_printed("bank reports no gap");
}
