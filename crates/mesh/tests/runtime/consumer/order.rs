//! A failing event blocks later events of its key, and other keys continue.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use sagamesh::{Failure, Handled, Received, Subscriber, Tx};
use uuid::Uuid;

use crate::probe::{Act, AnswerOpened, Answered, LOCK, Opened, opened, service};
use crate::world::World;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn later_events_of_a_key_wait_for_a_failing_one_and_other_keys_continue() {
    let world = World::start().await;
    let is_fixed = Arc::new(AtomicBool::new(false));
    let fixed = Arc::clone(&is_fixed);
    let subscriber = AnswerOpened::script(move |received| {
        let may_succeed = received.attempt >= 3 && fixed.load(Ordering::Relaxed);
        if received.event == opened(1, 2) && !may_succeed { Act::Fail("not yet") } else { Act::Answer }
    })
    .policy(|policy| policy.attempts_max = 1_000)
    .waiting(Duration::from_millis(300));
    let running = world.run(service().subscribe(subscriber.clone())).await;
    let events: Vec<Opened> = (1..=5).flat_map(|n| [1, 2, 3].map(|key| opened(key, n))).collect();
    running.publish(&events).await.unwrap();
    // The other keys finish while the second event of key 1 still fails.
    world.until_count("select count(*) from effect", 11).await;
    is_fixed.store(true, Ordering::Relaxed);
    world.until_count("select count(*) from effect", 15).await;

    let entries = subscriber.entries();
    let attempts_of_key = |key: u128| {
        let of_key = entries.iter().filter(|entry| entry.key == Uuid::from_u128(key));
        let mut attempts: Vec<_> = of_key.map(|entry| (entry.n, entry.attempt)).collect();
        // After a shared transaction is rolled back, the handler runs again without using an attempt.
        attempts.dedup();
        attempts
    };
    let last = entries.iter().map(|entry| entry.attempt).max().unwrap();
    let tries = Vec::from_iter((1..=last).map(|attempt| (2, attempt)));
    assert_eq!(attempts_of_key(1), [vec![(1, 1)], tries, vec![(3, 1), (4, 1), (5, 1)]].concat());
    for key in [2, 3] {
        assert_eq!(attempts_of_key(key), [(1, 1), (2, 1), (3, 1), (4, 1), (5, 1)]);
    }
    assert_eq!(world.count("select count(*) from mesh.delivery_attempt").await, 0);
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hanging_handler_releases_its_worker_slot() {
    let world = World::start().await;
    let subscriber = AnswerOpened::script(|received| match received.event.id == Uuid::from_u128(1) {
        true => Act::TimeOut,
        false => Act::Answer,
    });
    let mut config = world.config();
    config.process.concurrency = 1;
    let running = sagamesh::testing::Running::start(service().subscribe(subscriber.clone()), config).await.unwrap();
    let events: Vec<Opened> = (1..=30).map(|key| opened(key, 1)).collect();
    running.publish(&events).await.unwrap();
    world.until_count("select count(*) from effect", 29).await;
    let entered = subscriber.entries().iter().filter(|entry| entry.key == Uuid::from_u128(1)).count();
    assert!(entered <= 2, "{entered}: perhaps in a batch, then alone, and not again while that run hangs");
    running.stop().await.unwrap();
}

struct NoteAnswer;

impl Subscriber for NoteAnswer {
    const NAME: &'static str = "note-answer";
    type Event = Answered;

    async fn handle(&self, _: &mut Tx, _: Received<Answered>) -> Result<Handled, Failure> {
        Ok(Handled::Effect)
    }
}

/// The pool is that of a new project. Of its eight connections, two are for requests and one is for another subscriber.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_keys_leave_connections_to_other_subscribers() {
    const SLOW: &str =
        "select count(*) from pg_stat_activity where datname = current_database() and wait_event = 'advisory'";
    let world = World::start().await;
    let mut config = world.config();
    config.database_connections_max = 8;
    config.process.concurrency = 6;
    let service = service().subscribe(AnswerOpened::script(|_| Act::Lock)).subscribe(NoteAnswer);
    let running = sagamesh::testing::Running::start(service, config).await.unwrap();
    let mut holder = world.pool().begin().await.unwrap();
    sqlx::query(LOCK).execute(&mut *holder).await.unwrap();
    running.publish(&Vec::from_iter((1..=12).map(|key| opened(key, 1)))).await.unwrap();
    world.until_count(SLOW, 5).await;

    running.publish(&Vec::from_iter((21..=23).map(|key| Answered { id: Uuid::from_u128(key), n: 1 }))).await.unwrap();
    world.until_count("select count(*) from mesh.inbox where subscriber = 'note-answer'", 3).await;
    holder.rollback().await.unwrap();
    world.until_count("select count(*) from effect", 12).await;
    running.stop().await.unwrap();
}
