//! With as many relays as outbox groups, each relay holds one group and publishes only its rows.

use futures_util::future::join_all;
use sagamesh::testing::Running;
use serde_json::json;
use uuid::Uuid;

use crate::fixtures::order::{assert_ordered, ids_once};
use crate::probe::{Opened, service};
use crate::world::{World, durable, stream};

const RELAYS: i64 = 16;
const EVENTS: u32 = 2_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sixteen_relays_publish_every_event_of_a_burst_once() {
    // A tiny duplicate window, so that the server would not hide an event that is published twice.
    let mut forgetful = stream();
    forgetful["duplicate_window"] = json!(100_000_000);
    let world = World::declared(&forgetful, &durable()).await;
    let writer = world.writer().await;
    let relays = join_all((0..RELAYS).map(|_| Running::start_relay(service(), world.config()))).await;
    let holders = "select count(distinct owner) from mesh.outbox_lease where expires_at > clock_timestamp()";
    world.until_count(holders, RELAYS).await;
    let events: Vec<Opened> = (0..EVENTS).map(|n| Opened { id: Uuid::from_u128(u128::from(n % 500) + 1), n }).collect();
    for chunk in events.chunks(1_000) {
        writer.publish(chunk).await.unwrap();
    }
    world.until_published().await;
    let stored = world.stored().await;
    assert_eq!(ids_once(&stored).len(), EVENTS as usize);
    assert_ordered(&stored);
    let stopped = join_all(relays.into_iter().map(|relay| relay.unwrap().stop())).await;
    assert!(stopped.iter().all(Result::is_ok), "{stopped:?}");
    writer.stop().await.unwrap();
}
