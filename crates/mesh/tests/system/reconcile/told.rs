//! Tests the operational events that report a stream's loss.

use std::collections::HashSet;

use async_nats::jetstream::stream;
use sagamesh_testkit::{StoreCopy, wait};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::fixtures::reconcile::{compare, events, until_settled};
use crate::probe::{AnswerOpened, service};
use crate::world::{PATIENCE, Stored, World, declare_stream, durable, stream as declared};

/// Stores operational events in a stream, so that none is missed while the servers are down.
async fn store_ops_events(world: &World) {
    let subjects = vec!["mesh.ops.*.events".to_owned()];
    let kept = stream::Config { name: "OPS".to_owned(), subjects, ..stream::Config::default() };
    world.jetstream().await.create_stream(kept).await.unwrap();
}

/// The operational events with this name so far.
async fn reported(world: &World, name: &str) -> Vec<Value> {
    let mut kept = world.jetstream().await.get_stream("OPS").await.unwrap();
    let last = kept.info().await.unwrap().state.last_sequence;
    let mut reported = Vec::new();
    for sequence in 1..=last {
        let message = kept.get_raw_message(sequence).await.unwrap();
        let event: Value = serde_json::from_slice(&message.payload).unwrap();
        if event["event"] == name {
            reported.push(event);
        }
    }
    reported
}

/// Waits until exactly `count` operational events with this name were published.
async fn until_reported(world: &World, name: &str, count: usize) -> Vec<Value> {
    wait::until(name, PATIENCE, || async {
        let reported = reported(world, name).await;
        if reported.len() == count { Ok(reported) } else { Err(format!("{} instead of {count}", reported.len())) }
    })
    .await
    .unwrap()
}

/// Each event's id, type, key and stream sequence before the loss.
fn lost_of(stored: &[Stored]) -> HashSet<(Uuid, String, String, u64)> {
    let place = |message: &Stored| {
        let [of_type, key] = ["ce-type", "ce-subject"].map(|name| message.header(name).to_owned());
        (message.id(), of_type, key, message.sequence)
    };
    stored.iter().map(place).collect()
}

fn lost_in(reported: &[Value]) -> HashSet<(Uuid, String, String, u64)> {
    let place = |event: &Value| {
        let text = |field: &str| event[field].as_str().unwrap().to_owned();
        let sequence = event["lost_sequence"].as_u64().unwrap();
        (text("event_id").parse().unwrap(), text("event_type"), text("key"), sequence)
    };
    reported.iter().map(place).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_rollback_is_reported_once_with_each_lost_event() {
    let world = World::start().await;
    store_ops_events(&world).await;
    let running = world.run(service().subscribe(AnswerOpened::always())).await;
    running.publish(&events(0..10)).await.unwrap();
    until_settled(&world, 10).await;
    let copy = StoreCopy::take(&world.nats).await.unwrap();
    running.publish(&events(10..30)).await.unwrap();
    until_settled(&world, 30).await;
    // The service can detect that the stream has shrunk only after it has recorded the last sequence.
    world.until_count("select coalesce(last_sequence, 0) from mesh.reconcile_state", 60).await;
    let before = world.stored().await;
    copy.put_back(&world.nats).await.unwrap();
    world.nats.restart().await.unwrap();

    let republished = until_reported(&world, "Republished", 40).await;
    assert_eq!(lost_in(&republished), lost_of(&before[20..]));
    world.until_published().await;
    assert_eq!(compare(&world).await["lost"], 0);
    let seen = until_reported(&world, "StreamRollbackSeen", 1).await;
    let fields = ["kind", "service", "last_sequence_before", "last_sequence", "created_anew"];
    let expected = [json!("event"), json!("probe"), json!(60), json!(20), json!(false)];
    assert_eq!(fields.map(|field| seen[0][field].clone()), expected);
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recreated_stream_is_reported_as_recreated() {
    let world = World::start().await;
    store_ops_events(&world).await;
    let running = world.run(service()).await;
    running.publish(&events(0..10)).await.unwrap();
    world.until_published().await;
    world.until_count("select coalesce(last_sequence, 0) from mesh.reconcile_state", 10).await;
    let before = world.stored().await;
    world.jetstream().await.delete_stream(sagamesh::STREAM).await.unwrap();
    declare_stream(&world.nats, &declared(), &durable()).await;

    let republished = until_reported(&world, "Republished", 10).await;
    assert_eq!(lost_in(&republished), lost_of(&before));
    let seen = until_reported(&world, "StreamRollbackSeen", 1).await;
    let fields = ["last_sequence_before", "last_sequence", "created_anew"].map(|field| seen[0][field].clone());
    assert_eq!(fields, [json!(10), json!(0), json!(true)]);
    running.stop().await.unwrap();
}
