//! A row that cannot be published blocks only its own key, moves to `outbox_dead`, and keeps its position when retried.

use std::time::Duration;

use sagamesh_testkit::wait::elapse;
use serde_json::json;
use sqlx::AssertSqlSafe;
use uuid::Uuid;

use crate::fixtures::operator::Operator;
use crate::fixtures::order::{assert_ordered, ids_once};
use crate::fixtures::relays::{on_stream, world_with_permissions};
use crate::probe::{Answered, opened, service};
use crate::world::{World, durable, stream};

#[tokio::test]
async fn an_unsendable_row_blocks_only_its_key_until_it_is_retried() {
    let world = World::start().await;
    let writer = world.writer().await;
    writer.publish(&[opened(1, 1), opened(2, 1), opened(1, 2), opened(2, 2), opened(1, 3)]).await.unwrap();
    // Two attempts are left of ten.
    sqlx::query("update mesh.outbox set headers = 'no list', attempts = 8 where seq = 1")
        .execute(world.pool())
        .await
        .unwrap();
    let running = world.run(service()).await;
    world.until_count("select count(*) from mesh.outbox_dead", 1).await;
    let (attempts, error): (i32, String) = sqlx::query_as("select attempts, error from mesh.outbox_dead where seq = 1")
        .fetch_one(world.pool())
        .await
        .unwrap();
    assert_eq!((attempts, error.as_str()), (10, "the stored header list is not a JSON array of pairs"));

    running.publish(&[opened(2, 3), opened(1, 4)]).await.unwrap();
    world.until_count("select count(*) from mesh.outbox_sent", 3).await;
    // Long enough for the relay to reread the dead rows, and for the floor to pass the dead row.
    elapse(Duration::from_millis(2_500)).await;
    assert_eq!(on_stream(&world, 2).await, 3);
    assert_eq!(on_stream(&world, 1).await, 0, "the later events of the key wait");
    assert_eq!(world.count("select count(*) from mesh.outbox").await, 3);

    let operator = Operator::of(&world).await;
    let why = operator.ask("outbox.why", json!({ "key": Uuid::from_u128(1) })).await;
    let causes: Vec<_> =
        why["facts"].as_array().unwrap().iter().map(|event| event["cause"].as_str().unwrap()).collect();
    assert_eq!(causes, ["given_up", "behind_given_up", "behind_given_up", "behind_given_up"], "{why}");
    assert_eq!(why["facts"][3]["held_by"], why["facts"][0]["event_id"]);
    sqlx::query("update mesh.outbox_dead set headers = (select headers from mesh.outbox where seq = 3)")
        .execute(world.pool())
        .await
        .unwrap();
    let preview = operator.ask("outbox.preview", json!({})).await;
    assert_eq!(preview["eligible"], 1, "{preview}");
    let order = Operator::order(&preview, 1);
    for _ in 0..2 {
        let done = operator.ask("outbox.retry", order.clone()).await;
        assert_eq!(done["outcomes"], json!({ "returned": 1 }), "{done}");
    }
    world.until_published().await;
    let stored = world.stored().await;
    assert_eq!(stored.len(), 7);
    assert_ordered(&stored);
    running.stop().await.unwrap();
    writer.stop().await.unwrap();
}

/// A user's trigger or a policy may prevent the row's deletion.
#[tokio::test]
async fn a_published_row_that_stays_in_the_outbox_is_not_republished() {
    publish_while_a_row_is_kept("return null").await;
}

/// The row is moved in one statement with others, and must block neither them nor later events.
#[tokio::test]
async fn a_published_row_that_cannot_be_moved_blocks_only_its_key() {
    publish_while_a_row_is_kept("raise exception 'not this one'").await;
}

/// Publishes events of two keys, while a trigger runs `answer` on the deletion of the first key's rows.
async fn publish_while_a_row_is_kept(answer: &str) {
    // A tiny duplicate window, so that the server would not hide an event that is published twice.
    let mut forgetful = stream();
    forgetful["duplicate_window"] = json!(100_000_000);
    let world = World::declared(&forgetful, &durable()).await;
    let trigger = format!(
        "create function keep() returns trigger language plpgsql as $$ begin {answer}; end $$;
         create trigger keep before delete on mesh.outbox for each row
         when (old.partition_key = '00000000-0000-0000-0000-000000000001') execute function keep();"
    );
    sqlx::raw_sql(AssertSqlSafe(trigger)).execute(world.pool()).await.unwrap();
    let running = world.run(service()).await;
    running.publish(&[opened(1, 1), opened(2, 1)]).await.unwrap();
    let noted = "select count(*) from mesh.outbox where last_error like '%look for a trigger%'";
    world.until_count(noted, 1).await;
    running.publish(&[opened(2, 2)]).await.unwrap();
    world.until_count("select count(*) from mesh.outbox_sent", 2).await;
    // The note is visible before the relay has the result of that move. After a later move, it has.
    running.publish(&[opened(1, 2)]).await.unwrap();
    // Long enough for several lease renewals, and for another attempt to move the row.
    elapse(Duration::from_secs(7)).await;
    assert_eq!(on_stream(&world, 1).await, 1, "published once, and its key waits");
    assert_eq!(on_stream(&world, 2).await, 2, "other keys go on");

    sqlx::query("drop trigger keep on mesh.outbox").execute(world.pool()).await.unwrap();
    world.until_published().await;
    let stored = world.stored().await;
    assert_eq!(ids_once(&stored).len(), 4);
    assert_ordered(&stored);
    running.stop().await.unwrap();
}

/// The backlog is so deep that the next batch is pipelined while the first is being stored.
#[tokio::test]
async fn a_pipelined_event_is_not_stored_if_its_predecessor_is_refused() {
    let world = world_with_permissions().await;
    let writer = world.writer().await;
    let forbidden = 1;
    let others = |keys: std::ops::Range<u128>| keys.map(|key| opened(key, 1)).collect::<Vec<_>>();
    writer.publish(&[Answered { id: Uuid::from_u128(forbidden), n: 1 }]).await.unwrap();
    // A round takes 64 rows from each of the 16 groups, and about a hundred per group lie between the key's two events.
    writer.publish(&others(2..1_602)).await.unwrap();
    writer.publish(&[opened(forbidden, 2)]).await.unwrap();
    writer.publish(&others(1_602..3_202)).await.unwrap();
    let running = world.run(service()).await;
    world.until_count("select count(*) from mesh.outbox_sent", 3_200).await;
    assert_eq!(on_stream(&world, forbidden).await, 0);
    ids_once(&world.stored().await);
    running.stop().await.unwrap();
    writer.stop().await.unwrap();
}
