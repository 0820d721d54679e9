//! Tests what only the dead letters in buckets do. The rest is in [`crate::dead_letters`].

mod crashes;
mod explain;
mod operations;
mod paced;
mod release;

use mesh::testing::RunningKv;
use serde_json::Value;

use super::probe::{script, service};
use super::world::KvWorld;
use crate::dead_letters::store::Store;
use crate::probe::{Act, AnswerOpened};

fn rejecting() -> AnswerOpened {
    script(|received| if received.event.n == 1 { Act::Reject } else { Act::Answer })
}

/// Runs the service until these events are handled or dead-lettered.
async fn run_until_dead_lettered(
    world: &KvWorld,
    subscriber: &AnswerOpened,
    events: &[(u128, u32)],
    letters: usize,
) -> RunningKv {
    let running = world.run(service(subscriber.clone())).await;
    Store::Buckets(world).deliver(events).await;
    assert_eq!(world.letters().await.len(), letters);
    running
}

fn reasons(letters: &[Value]) -> Vec<&str> {
    letters.iter().map(|letter| letter["reason"].as_str().unwrap()).collect()
}
