//! A process hands its own events to its relay in memory. They must not overtake earlier ones that only the outbox has.

use sqlx::PgConnection;
use uuid::Uuid;

use crate::fixtures::order::assert_ordered;
use crate::fixtures::rows::insert;
use crate::probe::{Opened, service};
use crate::world::World;

/// Commits a key's first event as another replica would, with its hint lost.
async fn commit_first(connection: &mut PgConnection, id: Uuid) {
    let version = sqlx::query("insert into mesh.key_version values ($1, 1)").bind(id.to_string());
    version.execute(&mut *connection).await.unwrap();
    insert(connection, id).await;
}

#[tokio::test]
async fn an_event_that_is_handed_over_waits_for_an_earlier_one_of_its_key() {
    let world = World::start().await;
    let running = world.run(service()).await;
    let mut connection = world.pool().acquire().await.unwrap();
    for id in (1..=30).map(Uuid::from_u128) {
        commit_first(&mut connection, id).await;
        running.publish(&[Opened { id, n: 2 }]).await.unwrap();
        running.publish(&[Opened { id, n: 3 }]).await.unwrap();
    }
    world.until_published().await;
    let stored = world.stored().await;
    assert_eq!(stored.len(), 90);
    assert_ordered(&stored);
    running.stop().await.unwrap();
}
