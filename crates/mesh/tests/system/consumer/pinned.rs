//! A pinned consumer delivers to one replica at a time, so key order holds across replicas.

use std::time::Duration;

use serde_json::json;
use uuid::Uuid;

use super::faults::until_entered;
use super::replicas::assert_in_order;
use crate::fixtures::readiness::until_trouble;
use crate::probe::{Act, AnswerOpened, Opened, service};
use crate::world::{World, durable, stream};

/// Each replica stops while it holds events of every key, with the next one on standby.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_takes_over_from_the_pinned_replica_in_key_order() {
    const EVENTS: u32 = 1_200;
    // No key has enough events to be parked as a backlog, which a standby may run too.
    const KEYS: u128 = 100;
    let mut pinned = durable();
    pinned["priority_policy"] = json!("pinned_client");
    pinned["priority_groups"] = json!(["one"]);
    // Order needs a pin that outlasts the drain. This one also outlasts the test's patience, so each stop has to release it.
    pinned["priority_timeout"] = json!(300_000_000_000_u64);
    let world = World::declared(&stream(), &pinned).await;
    let writer = world.writer().await;
    let events: Vec<Opened> =
        (0..EVENTS).map(|n| Opened { id: Uuid::from_u128(u128::from(n) % KEYS + 1), n }).collect();

    let slow = || AnswerOpened::script(|_| Act::Linger(Duration::from_millis(5)));
    let mut subscriber = slow();
    let mut running = world.run(service().subscribe(subscriber.clone())).await;
    for round in events.chunks(400) {
        // The load follows the standby's start, so that it lasts until the stop on a machine of any speed.
        let (first, load) = round.split_at(100);
        writer.publish(first).await.unwrap();
        until_entered(&subscriber, first.len()).await;
        let next = slow();
        let standby = world.run(service().subscribe(next.clone())).await;
        until_trouble(&standby, "").await;
        let entered = subscriber.entries().len();
        writer.publish(load).await.unwrap();
        until_entered(&subscriber, entered + 100).await;
        assert!(next.entries().is_empty(), "only one replica receives events");
        running.stop().await.unwrap();
        subscriber = next;
        running = standby;
    }
    world.until_count("select count(*) from effect", i64::from(EVENTS)).await;
    // The commits show the order, and the handler's runs do not: a batch is rerun if it waits for a key that the writer has locked.
    assert_in_order(&world).await;
    running.stop().await.unwrap();
    writer.stop().await.unwrap();
}
