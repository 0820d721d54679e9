//! Tests rollback recovery for a program in another language that consumes beside `meshctl sidecar`. The test plays that program.

use async_nats::jetstream::Message;
use serde_json::Value;
use uuid::Uuid;

use super::{Bed, LETTERS, NOTICED, VERIFIED, pull};
use crate::failover::wallet::bill;
use crate::probe::service;
use crate::world::World;

const EFFECTS: &str = "select count(*) from effect";

/// Claims, writes, publishes `body` if there is one, commits and acknowledges.
async fn handle(world: &World, message: &Message, body: Option<&str>) -> sqlx::Result<()> {
    let headers = message.headers.iter().flat_map(async_nats::HeaderMap::iter);
    let cause: Value = headers.map(|(name, values)| (name.to_string(), values[0].to_string())).collect();
    let id: Uuid = cause["ce-id"].as_str().unwrap().parse().unwrap();
    let mut tx = world.pool().begin().await?;
    sqlx::query("insert into mesh.inbox (event_id, subscriber) values ($1, 'pay')").bind(id).execute(&mut *tx).await?;
    sqlx::query("insert into effect (event_id, key, n) values ($1, $1, 1)").bind(id).execute(&mut *tx).await?;
    if let Some(body) = body {
        let publish = sqlx::query("select mesh.publish('probe.answered.v1', 'k', $1::json, $2, 'pay')");
        publish.bind(body).bind(cause).execute(&mut *tx).await?;
    }
    tx.commit().await?;
    message.double_ack().await.unwrap();
    Ok(())
}

#[tokio::test]
async fn deliveries_that_an_external_program_lost_are_noticed_and_delivered_again() {
    let (bed, running) = Bed::with(service().with_external_consumer(), |_| {}).await;
    let world = &bed.world;
    bill(world, 1, 0).await;
    handle(world, &pull(world, 1).await[0], None).await.unwrap();
    bed.postgres.restart().await.unwrap();
    world.until_count(VERIFIED, 1).await;
    assert_eq!(world.count(NOTICED).await, 0);
    let replica = bed.lagging().await;
    bill(world, 2, 0).await;
    handle(world, &pull(world, 1).await[0], None).await.unwrap();

    bed.fail_over(replica).await;

    assert_eq!((world.count("select lost_deliveries from mesh.history").await, world.count(EFFECTS).await), (1, 1));
    let again = pull(world, 1).await.remove(0);
    assert_eq!(again.info().unwrap().stream_sequence, 2);
    handle(world, &again, None).await.unwrap();
    assert_eq!(world.count(EFFECTS).await, 2);
    running.stop().await.unwrap();
}

#[tokio::test]
async fn an_external_program_must_redo_a_lost_transaction_with_the_same_event() {
    let (bed, running) = Bed::with(service().with_external_consumer(), |_| {}).await;
    let world = &bed.world;
    let replica = bed.lagging().await;
    bill(world, 1, 0).await;
    handle(world, &pull(world, 1).await[0], Some(r#"{"a":1,"b":2}"#)).await.unwrap();
    world.until_published().await;

    bed.fail_over(replica).await;

    let again = pull(world, 1).await.remove(0);
    let refused = handle(world, &again, Some(r#"{"a":1,"b":3}"#)).await.unwrap_err().to_string();
    assert!(refused.contains("is held after a rollback"), "{refused}");
    handle(world, &again, Some(r#"{"b": 2, "a": 1}"#)).await.unwrap();
    assert_eq!((world.count(EFFECTS).await, world.count(LETTERS).await), (1, 0));
    assert_eq!(world.count("select (select count(*) from mesh.outbox) + count(*) from mesh.outbox_sent").await, 1);
    running.stop().await.unwrap();
}
