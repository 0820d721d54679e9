//! An application's own transaction may commit long after it has published.

use std::time::Duration;

use sagamesh::{OutboxError, PublishError};
use sagamesh_testkit::wait::elapse;
use sqlx::Acquire;

use crate::fixtures::order::numbers;
use crate::probe::{opened, service};
use crate::world::World;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_committed_events_are_published_however_late_the_commit() {
    let world = World::start().await;
    let mesh = service().start(world.config(), world.pool()).await.unwrap();
    let events = mesh.publisher("api");
    let mut late = world.pool().begin().await.unwrap();
    events.publish(&mut late, &opened(2, 9)).await.unwrap();

    let mut rolled_back = world.pool().begin().await.unwrap();
    events.publish(&mut rolled_back, &opened(1, 100)).await.unwrap();
    rolled_back.rollback().await.unwrap();
    let mut tx = world.pool().begin().await.unwrap();
    events.publish(&mut tx, &opened(1, 1)).await.unwrap();
    let refused = events.publish(&mut tx, &opened(0, 101)).await;
    assert!(matches!(refused, Err(OutboxError::Refused(PublishError::RootKey { .. }))), "{refused:?}");
    for (n, is_kept) in [(102, false), (2, true)] {
        let mut savepoint = tx.begin().await.unwrap();
        events.publish(&mut savepoint, &opened(1, n)).await.unwrap();
        if is_kept { savepoint.commit().await.unwrap() } else { savepoint.rollback().await.unwrap() }
    }
    tx.commit().await.unwrap();
    world.until_count("select count(*) from mesh.outbox_sent", 2).await;

    // Long enough for the relay's floor to pass the open transaction, if the relay ignored it.
    elapse(Duration::from_secs(2)).await;
    late.commit().await.unwrap();
    world.until_count("select count(*) from mesh.outbox_sent", 3).await;
    assert_eq!(numbers(&world).await, [1, 2, 9]);
    assert_eq!(world.stored().await[0].header("ce-emitter"), "probe/api@test");
    mesh.shutdown().await.unwrap();
}
