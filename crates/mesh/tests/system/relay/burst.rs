//! Tests the size of the outbox under lasting load.

use uuid::Uuid;

use crate::probe::{Opened, service};
use crate::world::World;

/// A scaled-down soak test.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_outbox_does_not_grow_with_the_number_of_sent_events() {
    let world = World::start().await;
    let running = world.run(service()).await;
    let mut sizes = Vec::new();
    for round in 0..12_u32 {
        let events: Vec<Opened> = (1..=400).map(|key| Opened { id: Uuid::from_u128(key), n: round }).collect();
        running.publish(&events).await.unwrap();
        world.until_published().await;
        // Stands in for autovacuum, which would run after 2,000 dead rows, but at an unpredictable time.
        sqlx::raw_sql("vacuum mesh.outbox").execute(world.pool()).await.unwrap();
        sizes.push(world.count("select pg_total_relation_size('mesh.outbox')").await);
    }
    assert!(sizes[11] <= 2 * sizes[2], "bytes after each round: {sizes:?}");
    running.stop().await.unwrap();
}
