//! Tests what only the dead letters in PostgreSQL do.

mod operations;
mod paced;
mod postponed;
mod rehearsal;
mod release;
mod suspects;

use mesh::testing::Running;
use uuid::Uuid;

use crate::probe::{AnswerOpened, Opened, service};
use crate::world::World;

/// Runs the service until these events are handled or dead-lettered.
async fn run_until_dead_lettered(world: &World, subscriber: &AnswerOpened, events: &[Opened], letters: i64) -> Running {
    let running = world.run(service().subscribe(subscriber.clone())).await;
    running.publish(events).await.unwrap();
    world.until_count("select count(*) from mesh.dead_letter", letters).await;
    let handled = i64::try_from(events.len()).unwrap() - letters;
    world.until_count("select count(*) from effect", handled).await;
    running
}

/// The effects recorded for a key, in commit order.
pub(super) async fn effects(world: &World, key: u128) -> Vec<i64> {
    sqlx::query_scalar("select n from effect where key = $1 order by position")
        .bind(Uuid::from_u128(key))
        .fetch_all(world.pool())
        .await
        .unwrap()
}
