//! A scheduled event is published once, on time and in its flow, unless it is cancelled.

use envelope::{Event, ids};
use sagamesh::testing::{TestBed, message};
use serde_json::json;
use uuid::Uuid;

use crate::fixtures::order::assert_ordered;
use crate::fixtures::schedules::{AnswerLater, HOUR, SENT, WAITING, answered, schedule, start};
use crate::probe::{Answered, Opened, service};
use crate::world::{World, count, database, execute};

const MAKE_DUE: &str = "update mesh.scheduled set due_at = now()";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scheduled_event_survives_a_restart_and_stays_in_its_flow() {
    let world = World::start().await;
    let running = world.run(service().subscribe(AnswerLater)).await;
    let opened = |key, n| Opened { id: Uuid::from_u128(key), n };
    running.publish(&[opened(1, HOUR)]).await.unwrap();
    running.publish(&[opened(2, HOUR), opened(2, 0)]).await.unwrap();
    world.until_count("select count(*) from mesh.inbox", 3).await;
    running.stop().await.unwrap();
    assert_eq!(world.count(WAITING).await, 1, "the event of key 2 is cancelled");

    execute(world.pool(), MAKE_DUE).await;
    let running = world.run(service()).await;
    world.until_count(SENT, 4).await;
    let stored = world.stored().await;
    let cause = stored.iter().find(|message| message.header("ce-subject") == opened(1, 0).key()).unwrap();
    let answer = &stored[3];
    assert_eq!(answer.id(), ids::derive(cause.id(), "probe/answer-later", 0));
    let lineage = ["ce-correlationid", "ce-causationid", "mesh-hops", "ce-scheduled"].map(|name| answer.header(name));
    assert_eq!(lineage, [cause.header("ce-correlationid"), cause.header("ce-id"), "1", "true"]);
    assert_ordered(&stored);
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_event_is_either_cancelled_or_published() {
    let world = World::start().await;
    let mesh = start(&world).await;
    let events = mesh.publisher("api");
    let cancel = async |key: u128| {
        let mut tx = world.pool().begin().await.unwrap();
        (events.cancel_scheduled::<Answered>(&mut tx, &answered(key, 0).key()).await.unwrap(), tx)
    };
    schedule(&world, &mesh, (1..=3).map(|key| answered(key, HOUR))).await;
    mesh.shutdown().await.unwrap();
    execute(world.pool(), MAKE_DUE).await;
    let (first, committed) = cancel(1).await;
    let (second, rolled_back) = cancel(2).await;
    assert_eq!((first, second), (1, 1));
    // All three are due, and two cancellations are still open.
    let _mesh = start(&world).await;
    world.until_count(SENT, 1).await;
    assert_eq!(cancel(3).await.0, 0);
    committed.commit().await.unwrap();
    rolled_back.rollback().await.unwrap();
    world.until_count(WAITING, 0).await;
    world.until_published().await;
    let keys: Vec<String> = world.stored().await.iter().map(|message| message.header("ce-subject").into()).collect();
    assert_eq!(keys, [answered(3, 0).key(), answered(2, 0).key()]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_locked_or_failing_key_blocks_no_other_key() {
    let world = World::start().await;
    let refuse =
        format!("alter table mesh.outbox add constraint refuse check (partition_key <> '{}')", Uuid::from_u128(2));
    execute(world.pool(), refuse).await;
    let mesh = start(&world).await;
    schedule(&world, &mesh, (1..=3).map(|key| answered(key, HOUR))).await;
    let mut open = world.pool().begin().await.unwrap();
    mesh.publisher("api").publish(&mut open, &answered(1, 0)).await.unwrap();
    execute(world.pool(), MAKE_DUE).await;
    world.until_count(SENT, 1).await;
    assert_eq!(world.count(WAITING).await, 2);
    open.commit().await.unwrap();
    execute(world.pool(), "alter table mesh.outbox drop constraint refuse").await;
    world.until_count(SENT, 4).await;
    assert_ordered(&world.stored().await);
}

#[tokio::test]
async fn a_replay_publishes_scheduled_events_at_once_and_reports_missing_ones() {
    let id = Uuid::from_u128(1);
    let cause = Uuid::from_u128(7);
    let line = |event_id: Uuid, name: &str, n: u32, more: serde_json::Value| {
        let mut line = json!({
            "specversion": "1.0", "id": event_id, "source": "urn:mesh:probe", "type": format!("probe.{name}.v1"),
            "subject": id, "time": "2026-01-31T09:30:00.000Z", "data": { "id": id, "n": n },
        });
        line.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        format!("{line}\n")
    };
    let of_handler = json!({ "causationid": cause, "emitter": "probe/answer-later@0", "scheduled": "true" });
    let answer = line(ids::derive(cause, "probe/answer-later", 0), "answered", HOUR, of_handler);
    let folder = sagamesh_testkit::scratch::dir("scheduled").unwrap();
    for (n, is_same) in [(HOUR, true), (0, false)] {
        let database = database().await;
        let file = folder.path().join("flow.jsonl");
        std::fs::write(&file, line(cause, "opened", n, json!({})) + &answer).unwrap();
        let replayed = TestBed::new(service().subscribe(AnswerLater), database.pool().clone()).replay(&file).await;
        assert_eq!(replayed.is_ok(), is_same, "{replayed:?}");
    }
}

#[tokio::test]
async fn a_redelivery_schedules_nothing_again() {
    let database = database().await;
    let bed = TestBed::new(service().subscribe(AnswerLater), database.pool().clone());
    let raw = message(&Opened { id: Uuid::from_u128(1), n: 5 }, Uuid::from_u128(7)).unwrap();
    for redelivered in [false, true] {
        bed.deliver_message(raw.clone(), redelivered).await;
    }
    assert_eq!(count(database.pool(), WAITING).await, 1);
}
