//! Failing events that exceed the acknowledgement window block only their own keys.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use sagamesh_testkit::wait;
use uuid::Uuid;

use crate::probe::{Act, AnswerOpened, opened, service};
use crate::world::{PATIENCE, World};

/// Unless they are parked, the failing events fill the consumer's acknowledgement window, and all deliveries stop.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_failures_than_the_ack_window_block_only_their_own_keys() {
    const FAILING: u128 = 300;
    let world = World::start().await;
    let is_fixed = Arc::new(AtomicBool::new(false));
    let fixed = Arc::clone(&is_fixed);
    let subscriber = AnswerOpened::script(move |received| {
        let fails = received.event.id.as_u128() <= FAILING && !fixed.load(Ordering::Relaxed);
        if fails { Act::Fail("not yet") } else { Act::Answer }
    })
    .policy(|policy| policy.attempts_max = 100)
    .waiting(Duration::from_secs(30));
    let running = world.run(service().subscribe(subscriber.clone())).await;
    let first = (1..=FAILING).map(|key| opened(key, 1));
    let second = (FAILING - 20..=FAILING).map(|key| opened(key, 2));
    for events in first.chain(second).collect::<Vec<_>>().chunks(400) {
        running.publish(events).await.unwrap();
    }
    running.publish(&[opened(FAILING + 1, 1)]).await.unwrap();
    world.until_count("select count(*) from effect", 1).await;

    is_fixed.store(true, Ordering::Relaxed);
    // Skip the 30 s back-off. Repeat the update, because an event that failed before the fix may be parked after it. The
    // parked deliveries of one subscriber run one at a time, each with its own commit.
    wait::until("parked retries to be handled", 3 * PATIENCE, || async {
        sqlx::query("update mesh.dead_letter set retry_at = now() where retry_at > now()")
            .execute(world.pool())
            .await
            .unwrap();
        match world.count("select count(*) from mesh.dead_letter").await {
            0 => Ok(()),
            kept => Err(format!("{kept} parked")),
        }
    })
    .await
    .unwrap();
    running.stop().await.unwrap();
    let entries = subscriber.entries();
    for key in (1..=FAILING).map(Uuid::from_u128) {
        let order: Vec<u32> = entries.iter().filter(|entry| entry.key == key).map(|entry| entry.n).collect();
        assert!(order.is_sorted(), "{key}: {order:?}");
    }
}
