//! Tests the read-only key that `secrets admit` gives a team.

use client::broker::Broker;
use rig::checkout;
use serde_json::{Value, json};

use super::{Platform, job};

const USER: &str = "bank-read-only";
const KEY: &str = "keys/bank-read-only.nk";
const EVENT: &str = "evt.trips.trip_requested.v1.0";

#[tokio::test]
async fn a_read_only_key_pulls_checks_and_plans_but_reads_no_event_and_changes_nothing() {
    let mut mesh = Platform::start().await;
    mesh.provision().await;
    let trips = mesh.service("trips", "replicaCount=1");
    mesh.desk.job(0, job(&trips, true)).await;
    mesh.desk.expect(0, &format!("init bank --service bank --mesh {}", checkout("").display())).await;
    mesh.change("admit keys --project bank --namespace bank").await;
    let operator = mesh.connect("keys/operator.nk", "operator").await.unwrap();
    let stored = async || {
        let state = async |stream: &str| operator.api(stream, &json!({})).await.unwrap()["state"].take();
        [state("STREAM.INFO.EVT").await, state("STREAM.INFO.DECLARATIONS").await]
    };
    let before = stored().await;

    let key = mesh.desk.as_user(KEY);
    for (line, expected) in [
        ("contracts pull --project bank", "added   trips.trip_requested.v1"),
        ("contracts docs", "TripRequested"),
        ("check --only contracts --project travel", "may be released"),
        ("streams plan --project bank", "declarations of bank"),
        ("streams plan --project bank --for-service bank", "declarations of bank"),
    ] {
        let ran = mesh.desk.expect(0, &format!("{line} {key}")).await;
        assert!(ran.out.contains(expected), "{line}: {ran:?}");
    }
    assert!(mesh.desk.expect(1, &format!("streams apply --project bank {key}")).await.err.contains("refused"));
    let reader = mesh.connect(KEY, USER).await.unwrap();
    other_requests_are_refused(&reader).await;
    // In the streams' own account, the reply to this request would be stored as an event.
    reader.client.publish_with_reply("$JS.API.INFO", EVENT, "".into()).await.unwrap();
    reader.api("INFO", &json!({})).await.unwrap();
    assert_eq!(stored().await, before);

    let config: Value = serde_json::from_slice(mesh.desk.value("mesh-users", "users.conf")).unwrap();
    let subscriptions = &config["accounts"][USER]["users"][0]["permissions"]["subscribe"]["allow"];
    assert_eq!(*subscriptions, json!(["_INBOX_read-only.>"]));
    mesh.desk.secrets("revoke keys bank").await;
    assert!(!mesh.desk.path(KEY).exists());
}

async fn other_requests_are_refused(reader: &Broker) {
    for subject in [
        "$JS.API.STREAM.MSG.GET.EVT",
        "$JS.API.DIRECT.GET.EVT",
        "$JS.API.STREAM.SNAPSHOT.EVT",
        "$JS.API.CONSUMER.MSG.NEXT.EVT.trips",
        "$JS.API.CONSUMER.CREATE.EVT",
        "$JS.API.CONSUMER.CREATE.EVT.bank",
        "$JS.API.CONSUMER.DELETE.EVT.trips",
        "$JS.API.STREAM.UPDATE.EVT",
        "$JS.API.STREAM.PURGE.DECLARATIONS",
        "mesh.ctl._declarations.bank.record",
        "mesh.ctl.trips.dead.show",
        EVENT,
    ] {
        assert!(reader.request(subject, Vec::new()).await.unwrap_err().is_refused(), "{subject}");
    }
}
