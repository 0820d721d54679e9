//! Tests subcommands across outages, and those that collect the replies of several services within a short window.

#[expect(dead_code, reason = "the quick tests use the rest")]
#[path = "../commands/verbs/caller.rs"]
mod caller;
mod dead_letters;
mod subscribers;

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use async_nats::{HeaderMap, jetstream};
use caller::{Caller, answer_as, restricted_server};
use project::nats::Declaration;
use sagamesh_testkit::{Nats, NatsCluster, NatsOptions, wait};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::ChildStderr;
use tokio::time::timeout;
use uuid::Uuid;

/// The timeout of every wait; only a failing test reaches it.
const PATIENCE: Duration = Duration::from_secs(120);

/// Stores a message that is not a valid event. `flows tail` reports it by its subject.
async fn store(nats: &Nats, subject: &str) {
    let stream = jetstream::new(nats.admin().await.unwrap());
    stream.publish(subject.to_owned(), "not an event".into()).await.unwrap().await.unwrap();
}

/// The next line that contains `what`. `None` when the process has exited.
async fn named(stderr: &mut Lines<BufReader<ChildStderr>>, what: &str) -> Option<String> {
    while let Some(line) = stderr.next_line().await.unwrap() {
        if line.contains(what) {
            return Some(line);
        }
    }
    None
}

/// A tail that hangs after an outage looks like a quiet stream, so the failure would go unnoticed.
#[tokio::test]
async fn tail_resumes_after_an_outage() {
    let nats = restricted_server().await;
    let caller = Caller::of(&nats);
    assert_eq!(caller.code(&["streams", "apply"]).await, 0);
    store(&nats, "evt.before.it.v1.0").await;
    let mut tail = caller.command(&["flows", "tail", "--all"]);
    let mut tail = tail.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut stderr = BufReader::new(tail.stderr.take().unwrap()).lines();
    assert!(timeout(PATIENCE, named(&mut stderr, "evt.before.it.v1.0")).await.unwrap().is_some());
    nats.kill9().await;
    assert!(timeout(PATIENCE, named(&mut stderr, "the connection to NATS is lost")).await.unwrap().is_some());
    nats.restart().await.unwrap();
    store(&nats, "evt.after.it.v1.0").await;
    let reported = timeout(PATIENCE, named(&mut stderr, "evt.after.it.v1.0")).await;
    assert!(reported.is_ok(), "tail hangs silently");
    assert!(reported.unwrap().is_some(), "tail has exited");
}

/// The consumer is lost with the server. It had delivered nothing, so its replacement has no delivery to resume after.
#[tokio::test]
async fn tail_prints_no_older_events_after_an_outage() {
    const FLOW: &str = "0198c2f0-0000-7000-8000-000000000001";
    let nats = restricted_server().await;
    let caller = Caller::of(&nats);
    assert_eq!(caller.code(&["streams", "apply"]).await, 0);
    let bucket = envelope::bucket(FLOW);
    store(&nats, &format!("evt.before.it.v1.{bucket}")).await;
    // The stream's last message does not match the filter of `--flow`.
    store(&nats, &format!("evt.before.it.v1.{}", (bucket + 1) % envelope::BUCKETS)).await;
    let commands: [&[&str]; 2] = [&["flows", "tail"], &["flows", "tail", "--flow", FLOW]];
    let tails = commands.map(|action| {
        caller.command(action).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap()
    });
    let admin = nats.admin().await.unwrap();
    let both_wait = wait::until("two readers that wait", PATIENCE, || async {
        let listed = admin.request("$JS.API.CONSUMER.LIST.EVT", "".into()).await.unwrap();
        let listed: Value = serde_json::from_slice(&listed.payload).unwrap();
        let consumers = listed["consumers"].as_array().unwrap();
        let waiting = consumers.iter().filter(|consumer| consumer["num_waiting"] != 0).count();
        if waiting == tails.len() { Ok(()) } else { Err(listed.to_string()) }
    });
    both_wait.await.unwrap();
    nats.kill9().await;
    nats.restart().await.unwrap();
    store(&nats, &format!("evt.after.it.v1.{bucket}")).await;
    for mut tail in tails {
        let mut stderr = BufReader::new(tail.stderr.take().unwrap()).lines();
        let reported = timeout(PATIENCE, named(&mut stderr, "evt.")).await;
        assert!(reported.is_ok(), "tail hangs silently");
        let line = reported.unwrap().unwrap_or_default();
        assert!(line.contains("evt.after.it"), "{line}");
    }
}

/// Changes a consumer's configuration outside `streams apply`.
async fn drift(nats: &Nats, consumer: &str, field: &str, value: Value) {
    let declared = Declaration::load(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../nats")).unwrap();
    let mut config = declared.consumers[consumer].clone();
    config.insert(field.to_owned(), value);
    let request = json!({ "stream_name": "EVT", "config": config, "action": "update" });
    let subject = format!("$JS.API.CONSUMER.CREATE.EVT.{consumer}");
    let reply = nats.admin().await.unwrap().request(subject, request.to_string().into()).await.unwrap();
    let reply: Value = serde_json::from_slice(&reply.payload).unwrap();
    assert!(reply["error"].is_null(), "{reply}");
}

#[tokio::test]
async fn doctor_names_each_finding_and_its_remedy() {
    let nats = restricted_server().await;
    let caller = Caller::of(&nats);
    let found = async || {
        let (_, findings) = caller.run(&["doctor"]).await;
        let checks = findings["checks"].as_array().unwrap();
        let check = checks.iter().find(|check| check["name"] == "consumer payments").unwrap();
        let text = |member: &str| check[member].as_str().unwrap_or_default().to_owned();
        (text("finding"), text("detail"), text("remedy"))
    };
    let (finding, _, remedy) = found().await;
    assert_eq!((finding.as_str(), remedy.as_str()), ("asset_missing", "run `meshctl streams apply`"));
    assert_eq!(caller.code(&["streams", "apply"]).await, 0);
    assert_eq!(found().await.0, "");
    drift(&nats, "payments", "max_ack_pending", json!(7)).await;
    let (finding, detail, remedy) = found().await;
    assert_eq!((finding.as_str(), detail.contains("max_ack_pending")), ("asset_drifted", true), "{detail}");
    assert_eq!(remedy, "look with `meshctl streams diff`, then `meshctl streams apply`");
    assert_eq!(caller.code(&["streams", "apply"]).await, 0);
    assert_eq!(found().await.0, "");
}

/// Two of three servers keep working, so only `doctor` reveals that no further server may fail.
#[tokio::test]
async fn doctor_names_the_server_whose_stream_replica_lags() {
    let cluster = NatsCluster::start(3, NatsOptions::new()).await.unwrap();
    cluster.apply(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../nats")).await.unwrap();
    let caller = Caller { url: cluster.url(), creds: None };
    let until_seen = async |expected: &str, named: &str| {
        let seen = wait::until("the copies to be judged", PATIENCE, || async {
            let (_, findings) = caller.run(&["doctor"]).await;
            let checks = findings["checks"].as_array().cloned().unwrap_or_default();
            let copies = checks.into_iter().find(|check| check["name"] == "copies of EVT").unwrap_or_default();
            let is_named = copies["detail"].as_str().is_some_and(|detail| detail.contains(named));
            if copies["state"] == expected && is_named { Ok(()) } else { Err(findings.to_string()) }
        });
        seen.await.unwrap();
    };
    until_seen("ok", "all 3 agree").await;
    let stopped = cluster.node(2).monitor("/varz").await.unwrap()["server_name"].as_str().unwrap().to_owned();
    cluster.node(2).kill9().await;
    until_seen("warning", &stopped).await;
}

/// Each service reports separately which events the stream has lost.
#[tokio::test]
async fn one_services_error_does_not_hide_the_other_results() {
    let nats = restricted_server().await;
    let caller = Caller::of(&nats);
    let compared = json!({
        "service": "orders", "state": "done", "cause": "reconnect", "checked": 200, "lost": 3, "republished": 3, "error": null,
        "verified_seconds_ago": 15.0,
    });
    answer_as(&nats, "orders", "$SRV.INFO", "reconcile", Ok(compared.clone())).await;
    answer_as(&nats, "payments", "$SRV.INFO", "reconcile", Err("the database does not answer")).await;
    for action in [&["reconcile", "--last"][..], &["reconcile"]] {
        assert_eq!(caller.run(action).await, (1, json!([compared])), "{action:?}");
        let (_, stderr) = caller.stderr_of(action).await;
        assert!(stderr.contains("payments returned an error: the database does not answer"), "{stderr}");
    }
}

/// A service that has lost its database does not hold up the operation in other services.
#[tokio::test]
async fn an_operation_runs_where_it_can_and_shows_how_to_retry_the_rest() {
    let nats = restricted_server().await;
    let caller = Caller::of(&nats);
    for (noun, action) in [("dead", "redrive"), ("outbox", "retry")] {
        let preview = json!({
            "service": "orders", "action": action, "token": Uuid::from_u128(1), "eligible": 2, "included": 0, "discarded": 0,
            "already_settled": 0, "too_old": 0, "unknown_subscribers": {}, "blocked": 0, "more": false,
        });
        let done = json!({
            "service": "orders", "operation_id": Uuid::from_u128(2), "action": action, "state": "finished", "stop_reason": null,
            "reason": "mended", "requested_by": "kim", "requested_at": "2026-01-31T09:30:00Z", "total": 2,
            "outcomes": { "settled": 2 }, "troubles": [],
        });
        let asked = format!("{noun}.preview");
        answer_as(&nats, "orders", "$SRV.INFO", &asked, Ok(preview.clone())).await;
        answer_as(&nats, "orders", "$SRV.INFO", &format!("{noun}.{action}"), Ok(done.clone())).await;
        answer_as(&nats, "payments", "$SRV.INFO", &asked, Err("the database does not answer")).await;

        assert_eq!(caller.run(&[noun, action, "--all", "--dry-run"]).await, (1, json!([preview])), "{noun}");
        assert_eq!(caller.run(&[noun, action, "--all", "--yes"]).await, (1, json!([done])), "{noun}");
        let (_, stderr) = caller.stderr_of(&[noun, action, "--all", "--yes"]).await;
        assert!(stderr.contains("payments returned an error: the database does not answer"), "{stderr}");
        assert!(stderr.contains("`--service payments`"), "{stderr}");
        let (code, stderr) = caller.stderr_of(&[noun, action, "--service", "payments", "--yes"]).await;
        assert!(code == 1 && stderr.contains("cannot get a preview from payments"), "{code}: {stderr}");
    }
}
