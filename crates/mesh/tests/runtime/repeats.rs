//! Tests events that reuse an id with different content, and the trace headers on the wire.

use sagamesh::testing::message;
use serde_json::json;
use uuid::Uuid;

use crate::fixtures::operator::Operator;
use crate::probe::{Act, AnswerOpened, Opened, service};
use crate::world::{World, execute, metrics};

/// No other test in this process reuses an id with different content, so the metric counts only this test.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reused_id_with_different_content_is_a_dead_letter_that_can_be_redriven() {
    let world = World::start().await;
    let opened = |id: u128, n| message(&Opened { id: Uuid::from_u128(id), n }, Uuid::from_u128(id)).unwrap();
    // These form a backlog, and so share a transaction; the third is rejected on its own.
    for id in 1..=3 {
        world.publish(&opened(id, 1), &format!("first {id}")).await;
    }
    let subscriber =
        AnswerOpened::script(|received| if received.event.id.as_u128() == 3 { Act::Reject } else { Act::Answer });
    let running = world.run(service().subscribe(subscriber)).await;
    world.until_acknowledged(5).await;
    assert_eq!(world.count("select count(content) from mesh.inbox").await, 3);
    execute(world.pool(), "update mesh.inbox set content = null where event_id::text like '%2'").await;

    let mut respelt = opened(1, 1);
    respelt.body = format!(r#"{{ "n": 1, "id": "{}" }}"#, Uuid::from_u128(1)).into_bytes();
    // A duplicate, a conflict, an event settled by an older build without a digest, and a conflict with a dead letter.
    for (copy, raw) in [respelt, opened(1, 2), opened(2, 2), opened(3, 2)].iter().enumerate() {
        world.publish(raw, &format!("again {copy}")).await;
    }
    world.until_acknowledged(9).await;
    let metrics = metrics(&running).await;
    assert!(metrics.contains("inbox_id_conflicts_total{subscriber=\"answer-opened\"} 2\n"), "{metrics}");
    assert_eq!(world.count("select count(*) from effect").await, 2);

    let operator = Operator::of(&world).await;
    assert_eq!(operator.letters(json!({ "reason": "id_conflict" })).await.len(), 2);
    let ended = operator.redrive(json!({ "key": Uuid::from_u128(1) }), 1).await;
    assert_eq!(ended["outcomes"], json!({ "redriven": 1 }), "{ended}");
    world.until_published().await;
    world.publish(&opened(1, 2), "a duplicate of the second event").await;
    // The second event's answer has an id of its own, so the stream has not taken it for a duplicate.
    world.until_acknowledged(11).await;
    assert_eq!(world.count("select count(*) from effect").await, 3);
    assert_eq!(world.count("select count(*) from mesh.dead_letter").await, 2);
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tracestate_is_published_with_traceparent() {
    let world = World::start().await;
    let parent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    let row = format!(
        r#"insert into mesh.outbox (bucket_group, event_id, subject, event_type, partition_key, key_version, headers, payload)
           values (0, gen_random_uuid(), 'evt.probe.opened.v1.0', 't', 'k', 1,
                   '[["ce-traceparent", "{parent}"], ["ce-tracestate", "a=1,%20b=2"]]', '')"#
    );
    execute(world.pool(), row).await;
    let running = world.run(service()).await;
    world.until_published().await;
    let stored = world.stored().await.remove(0);
    assert_eq!((stored.header("traceparent"), stored.header("tracestate")), (parent, "a=1, b=2"));
    running.stop().await.unwrap();
}
