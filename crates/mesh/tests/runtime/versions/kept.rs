//! A later build can redrive an earlier build's dead letters, upcasting them if necessary.

use std::time::Duration;

use sagamesh::testing::Running;
use serde_json::json;

use super::{AnswerClosed, AnswerClosedBefore, REJECTED_MINUTES, both_versions, effects, next};
use crate::fixtures::operator::Operator;
use crate::probe::service;
use crate::world::World;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_older_versions_dead_letter_is_upcast_and_handled_once() {
    let world = World::start().await;
    let [older, newer] = both_versions(1, REJECTED_MINUTES);
    let running = world.run(service().subscribe(AnswerClosedBefore)).await;
    world.publish(&older, "older").await;
    world.until_count("select count(*) from mesh.dead_letter where reason = 'rejected'", 1).await;
    running.stop().await.unwrap();

    let running = world.run(service().subscribe(AnswerClosed)).await;
    let operator = Operator::of(&world).await;
    let kept = operator.letters(json!({})).await;
    assert_eq!(kept[0]["event_type"], "probe.closed.v1");
    // The newer version is the same occurrence, so it neither adds a dead letter nor overtakes the first.
    world.publish(&newer, "newer").await;
    world.until_acknowledged(2).await;
    assert_eq!((operator.letters(json!({})).await.len(), effects(world.pool()).await), (1, vec![]));

    let ended = operator.redrive(json!({}), 1).await;
    assert_eq!(ended["outcomes"], json!({ "redriven": 1 }), "{ended}");
    assert_eq!(effects(world.pool()).await, [i64::from(REJECTED_MINUTES) * 60]);
    world.until_count("select count(*) from mesh.dead_letter", 0).await;
    running.stop().await.unwrap();
}

/// The consumer's filter was widened before the deployment. The old build cannot read the newer version, but must not postpone
/// it for minutes as it otherwise would, so that later events of the key continue.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_newer_version_of_a_handled_event_does_not_block_an_old_build() {
    let world = World::start().await;
    let [older, newer] = both_versions(1, 2);
    let running = world.run(service().subscribe(AnswerClosedBefore)).await;
    for (raw, id) in [(&older, "older"), (&newer, "newer"), (&next(1, 3), "next")] {
        world.publish(raw, id).await;
    }
    world.until_count("select count(*) from effect", 2).await;
    // Plus the two answers, which have no subscriber.
    world.until_acknowledged(3 + 2).await;
    assert_eq!(world.count("select count(*) from mesh.dead_letter").await, 0, "already handled in its older version");
    running.stop().await.unwrap();
}

/// The newer version arrived before the one that the build can read, was postponed for too long, and was parked.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_parked_newer_version_is_redriven_and_the_older_is_skipped() {
    let world = World::start().await;
    let [older, newer] = both_versions(1, 2);
    let mut config = world.config();
    config.process.newer_version_wait = Duration::from_millis(1);
    let running = Running::start(service().subscribe(AnswerClosedBefore), config).await.unwrap();
    world.publish(&newer, "newer").await;
    world.until_count("select count(*) from mesh.dead_letter where reason = 'newer_version'", 1).await;
    running.stop().await.unwrap();

    let running = world.run(service().subscribe(AnswerClosed)).await;
    world.publish(&older, "older").await;
    world.until_acknowledged(2).await;
    assert!(effects(world.pool()).await.is_empty());
    let ended = Operator::of(&world).await.redrive(json!({}), 1).await;
    assert_eq!(ended["outcomes"], json!({ "redriven": 1 }), "{ended}");
    assert_eq!(effects(world.pool()).await, [120]);
    running.stop().await.unwrap();
}
