//! An event that the service may not publish blocks only its own key.

use uuid::Uuid;

use crate::fixtures::order::ids_once;
use crate::fixtures::relays::{on_stream, world_with_permissions};
use crate::probe::{Answered, Opened, opened, service};

/// Keys of one bucket group, so that their rows are published in commit order.
fn keys_of_one_group() -> impl Iterator<Item = u128> {
    (1..).filter(|key| envelope::bucket(&Uuid::from_u128(*key).to_string()) < 4)
}

async fn publish_backlog_with_forbidden_event(behind: usize) {
    let world = world_with_permissions().await;
    let writer = world.writer().await;
    let keys: Vec<u128> = keys_of_one_group().take(40).collect();
    let (forbidden, others) = keys.split_last().unwrap();
    let events: Vec<Opened> = others.iter().map(|key| opened(*key, 1)).collect();
    let (before, after) = events.split_at(events.len() - behind);
    writer.publish(before).await.unwrap();
    writer.publish(&[Answered { id: Uuid::from_u128(*forbidden), n: 1 }]).await.unwrap();
    if !after.is_empty() {
        writer.publish(after).await.unwrap();
    }
    sqlx::query("update mesh.outbox set attempts = 7 where event_type = 'probe.answered.v1'")
        .execute(world.pool())
        .await
        .unwrap();

    let running = world.run(service()).await;
    // The server does not answer a forbidden publish. A relay that waited for that would hold up the other keys for an hour here.
    world.until_count("select count(*) from mesh.outbox_sent", 39).await;
    running.publish(&[opened(*forbidden, 2)]).await.unwrap();
    world.until_count("select count(*) from mesh.outbox_dead where attempts = 10", 1).await;
    let error: String = sqlx::query_scalar("select error from mesh.outbox_dead").fetch_one(world.pool()).await.unwrap();
    assert!(error.to_lowercase().contains("permissions violation for publish to \"evt.probe.answered."), "{error}");
    running.publish(&[opened(others[0], 2)]).await.unwrap();
    world.until_count("select count(*) from mesh.outbox_sent", 40).await;
    assert_eq!(on_stream(&world, *forbidden).await, 0, "a permitted event waits behind a forbidden one of its key");
    ids_once(&world.stored().await);
    running.stop().await.unwrap();
    writer.stop().await.unwrap();
}

#[tokio::test]
async fn a_forbidden_event_within_a_batch_blocks_only_its_key() {
    publish_backlog_with_forbidden_event(19).await;
}

#[tokio::test]
async fn a_forbidden_event_at_the_end_of_a_batch_blocks_only_its_key() {
    publish_backlog_with_forbidden_event(0).await;
}
