//! A stream that was recreated gets its events again, except the expired ones.

use std::collections::HashSet;

use serde_json::json;
use uuid::Uuid;

use crate::fixtures::order::ids_once;
use crate::fixtures::reconcile::{DAY_NANOS, assert_effects_once, compare, events, ids, until_settled, until_stored};
use crate::probe::{AnswerOpened, service};
use crate::world::{Stored, World, declare_stream, durable, stream};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recreated_stream_gets_all_unexpired_events() {
    let mut aging = stream();
    aging["max_age"] = json!(10 * DAY_NANOS);
    let world = World::declared(&aging, &durable()).await;
    let running = world.run(service().subscribe(AnswerOpened::always())).await;
    running.publish(&events(0..60)).await.unwrap();
    until_settled(&world, 60).await;
    let before = world.stored().await;
    sqlx::query("update mesh.outbox_sent set sent_at = now() - interval '11 days' where stream_sequence <= 20")
        .execute(world.pool())
        .await
        .unwrap();
    world.jetstream().await.delete_stream(sagamesh::STREAM).await.unwrap();
    declare_stream(&world.nats, &aging, &durable()).await;

    let young: HashSet<Uuid> = before[20..].iter().map(Stored::id).collect();
    let after = until_stored(&world, &young).await;
    assert_eq!(ids(&after), young, "older events have expired");
    ids_once(&after);
    world.until_published().await;
    assert_effects_once(&world, 60).await;
    assert_eq!(compare(&world).await["lost"], 0);
    running.stop().await.unwrap();
}
