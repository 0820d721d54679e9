//! A fact that fails waits at the head of its key; the others go on.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use testkit::wait;
use uuid::Uuid;

use crate::probe::{Act, AnswerOpened, Opened, service};
use crate::world::{PATIENCE, World};

fn opened(key: u128, n: u32) -> Opened {
    Opened { id: Uuid::from_u128(key), n }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn later_facts_of_a_key_wait_for_a_failing_one_and_other_keys_go_on() {
    let world = World::start().await;
    let subscriber = AnswerOpened::script(|received| {
        let failing = received.event.id == Uuid::from_u128(1) && received.event.n == 2 && received.attempt < 3;
        if failing { Act::Fail("not yet") } else { Act::Answer }
    })
    .waiting(Duration::from_millis(300));
    let running = world.run(service().subscribe(subscriber.clone())).await;
    let facts: Vec<Opened> = (1..=5).flat_map(|n| [1, 2, 3].map(|key| opened(key, n))).collect();
    running.publish(&facts).await.unwrap();
    world.until_count("select count(*) from effect", 15).await;

    let entries = subscriber.entries();
    let attempts_of_key = |key: u128| {
        let of_key = entries.iter().filter(|entry| entry.key == Uuid::from_u128(key));
        let mut attempts: Vec<_> = of_key.map(|entry| (entry.n, entry.attempt)).collect();
        // A shared transaction that is rolled back enters the handler again without using an attempt.
        attempts.dedup();
        attempts
    };
    assert_eq!(attempts_of_key(1), [(1, 1), (2, 1), (2, 2), (2, 3), (3, 1), (4, 1), (5, 1)]);
    for key in [2, 3] {
        assert_eq!(attempts_of_key(key), [(1, 1), (2, 1), (3, 1), (4, 1), (5, 1)]);
    }
    let position = |key: u128, n: u32| {
        entries.iter().rposition(|entry| entry.key == Uuid::from_u128(key) && entry.n == n).unwrap()
    };
    assert!(position(2, 5) < position(1, 2) && position(3, 5) < position(1, 2), "the others did not wait");
    assert_eq!(world.count("select count(*) from mesh.delivery_attempt").await, 0);
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_that_never_returns_gives_its_slot_to_others() {
    let world = World::start().await;
    let subscriber = AnswerOpened::script(|received| match received.event.id == Uuid::from_u128(1) {
        true => Act::Hang,
        false => Act::Answer,
    })
    .policy(|policy| policy.timeout = Duration::from_millis(300));
    let mut config = world.config();
    config.process.concurrency = 1;
    let running = mesh::testing::Running::start(service().subscribe(subscriber.clone()), config).await.unwrap();
    let facts: Vec<Opened> = (1..=30).map(|key| opened(key, 1)).collect();
    running.publish(&facts).await.unwrap();
    world.until_count("select count(*) from effect", 29).await;
    let entered = subscriber.entries().iter().filter(|entry| entry.key == Uuid::from_u128(1)).count();
    assert!(entered <= 2, "{entered}: perhaps with others, then alone, and not again while that has not ended");
    running.stop().await.unwrap();
}

/// More facts that fail than the broker lets out: they would fill the window of the durable, and nobody would hear anything.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_failing_facts_than_the_broker_lets_out_hold_back_their_own_keys_only() {
    const FAILING: u128 = 1_100;
    let world = World::start().await;
    let is_mended = Arc::new(AtomicBool::new(false));
    let mended = Arc::clone(&is_mended);
    let subscriber = AnswerOpened::script(move |received| {
        let fails = received.event.id.as_u128() <= FAILING && !mended.load(Ordering::Relaxed);
        if fails { Act::Fail("not yet") } else { Act::Answer }
    })
    .policy(|policy| policy.attempts_max = 100)
    .waiting(Duration::from_secs(30));
    let running = world.run(service().subscribe(subscriber.clone())).await;
    let first = (1..=FAILING).map(|key| opened(key, 1));
    let second = (FAILING - 50..=FAILING).map(|key| opened(key, 2));
    for facts in first.chain(second).collect::<Vec<_>>().chunks(400) {
        running.publish(facts).await.unwrap();
    }
    running.publish(&[opened(FAILING + 1, 1)]).await.unwrap();
    world.until_count("select count(*) from effect", 1).await;

    is_mended.store(true, Ordering::Relaxed);
    // Nobody waits for the back-off of half a minute in a test. One that failed before the mending may be kept after it.
    // A thousand letters of one subscriber go one after the other, each with a commit.
    wait::until("kept retries to be handled", 3 * PATIENCE, || async {
        sqlx::query("update mesh.dead_letter set retry_at = now() where retry_at > now()")
            .execute(world.pool())
            .await
            .unwrap();
        match world.count("select count(*) from mesh.dead_letter").await {
            0 => Ok(()),
            kept => Err(format!("{kept} kept")),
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
