//! Each event has one effect, however often and to whichever replica it is delivered.

use sagamesh_testkit::wait;
use serde_json::json;
use tokio::sync::watch;
use uuid::Uuid;

use crate::fixtures::kv::probe::{always, script, service};
use crate::fixtures::kv::world::KvWorld;
use crate::fixtures::operator::Operator;
use crate::probe::{Act, opened};
use crate::world::{PATIENCE, until_open};

fn ids(events: u128) -> impl Iterator<Item = Uuid> {
    (1..=events).map(|n| Uuid::from_u128(0xF000 + n))
}

#[tokio::test]
async fn a_duplicate_event_has_one_effect_and_is_recorded_as_settled() {
    let world = KvWorld::start().await;
    let subscriber = script(|received| if received.event.n == 0 { Act::Answer } else { Act::Nothing });
    let running = world.run(service(subscriber.clone())).await;
    let [first, second] = [Uuid::from_u128(0xF1), Uuid::from_u128(0xF2)];
    for copy in ["a", "b", "c"] {
        world.publish(&opened(1, 0), first, &format!("first-{copy}")).await;
        world.publish(&opened(1, 1), second, &format!("second-{copy}")).await;
    }
    world.until_acknowledged().await;
    let notes: Vec<_> = subscriber.entries().into_iter().map(|note| (note.event_id, note.attempt)).collect();
    assert_eq!(notes, [(first, 1), (second, 1)]);
    assert_eq!(world.entry(first).await["state"], json!("settled"));
    assert_eq!(world.entry(second).await["no_effect"], json!("no_need"));
    assert_eq!(world.letters().await, [] as [serde_json::Value; 0]);
    running.stop().await.unwrap();
    // The next process also recognizes it as a duplicate.
    let running = world.run(service(subscriber.clone())).await;
    world.publish(&opened(1, 0), first, "first-d").await;
    world.until_acknowledged().await;
    assert_eq!(subscriber.entries().len(), 2);
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_replicas_share_the_work_and_handle_each_event_once() {
    let world = KvWorld::start().await;
    let subscriber = always();
    let replicas = [world.run(service(subscriber.clone())).await, world.run(service(subscriber.clone())).await];
    for (n, id) in ids(60).enumerate() {
        let event = opened(n as u128 + 1, 0);
        world.publish(&event, id, &format!("{n}-a")).await;
        world.publish(&event, id, &format!("{n}-b")).await;
    }
    world.until_acknowledged().await;
    let mut notes: Vec<_> = subscriber.entries().into_iter().map(|note| note.event_id).collect();
    notes.sort_unstable();
    assert_eq!(notes, ids(60).collect::<Vec<_>>(), "each event has one effect");
    for replica in replicas {
        replica.stop().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_event_received_by_several_replicas_at_once_is_handled_once() {
    let world = KvWorld::start().await;
    let (release, released) = watch::channel(false);
    let subscriber = script(move |_| Act::Wait(released.clone()));
    let replicas = [world.run(service(subscriber.clone())).await, world.run(service(subscriber.clone())).await];
    // With this many copies, each replica receives some.
    for copy in 0..40 {
        world.publish(&opened(1, 0), Uuid::from_u128(0xF1), &copy.to_string()).await;
    }
    // Every copy is delivered while the handler still runs.
    subscriber.until(1).await;
    until_open(&world.jetstream().await, 40).await;
    release.send_replace(true);
    world.until_acknowledged().await;
    assert_eq!(subscriber.entries().len(), 1);
    for replica in replicas {
        replica.stop().await.unwrap();
    }
}

#[tokio::test]
async fn a_service_without_a_database_reports_readiness_status_and_metrics() {
    let world = KvWorld::start().await;
    let running = world.run(service(always())).await;
    world.publish(&opened(1, 0), Uuid::from_u128(0xF1), "1").await;
    world.until_acknowledged().await;
    let url = format!("http://{}", running.address());
    wait::until("readiness", PATIENCE, || async {
        let ready = reqwest::get(format!("{url}/readyz")).await.unwrap();
        let status = ready.status();
        let report: serde_json::Value = ready.json().await.unwrap();
        let names: Vec<_> = report["checks"].as_array().unwrap().iter().map(|check| check["name"].clone()).collect();
        assert_eq!(names, ["lifecycle", "broker", "buckets", "consumer"]);
        if status.is_success() { Ok(()) } else { Err(report.to_string()) }
    })
    .await
    .unwrap();
    let metrics = reqwest::get(format!("{url}/metrics")).await.unwrap().text().await.unwrap();
    assert!(metrics.contains(r#"verdicts_total{verdict="handled",subscriber="send-note"}"#), "{metrics}");
    let client = world.nats.admin().await.unwrap();
    let answer = client.request("mesh.ctl.probe.status", "".into()).await.unwrap();
    let answer: serde_json::Value = serde_json::from_slice(&answer.payload).unwrap();
    assert_eq!((&answer["service"], &answer["ready"]), (&json!("probe"), &json!(true)));
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reused_id_with_different_content_is_a_dead_letter_that_can_be_redriven() {
    let world = KvWorld::start().await;
    let subscriber = always();
    let running = world.run(service(subscriber.clone())).await;
    for (n, copy) in [(1, "first"), (1, "duplicate"), (2, "conflict")] {
        world.publish(&opened(1, n), Uuid::from_u128(1), copy).await;
    }
    world.until_acknowledged().await;
    let metrics = reqwest::get(format!("http://{}/metrics", running.address())).await.unwrap().text().await.unwrap();
    assert!(metrics.contains("inbox_id_conflicts_total{subscriber=\"send-note\"} 1\n"), "{metrics}");
    assert_eq!(subscriber.entries().len(), 1);
    let operator = Operator::on(&world.nats).await;
    operator.until_reasons(&["id_conflict"]).await;
    // The next event waits behind that dead letter, and its id is reused too.
    for (n, copy) in [(3, "parked"), (4, "conflict with a parked one")] {
        world.publish(&opened(1, n), Uuid::from_u128(2), copy).await;
    }
    operator.until_reasons(&["id_conflict", "behind", "id_conflict"]).await;
    operator.redrive(json!({}), 1).await;
    assert_eq!(subscriber.runs(), [(1, 1), (2, 1), (3, 1), (4, 1)]);
    running.stop().await.unwrap();
}
