//! Deliveries share a transaction: a failure rolls back only its own work, and the results are the same as without batching.

use std::collections::HashSet;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use envelope::ids;
use sagamesh::testing::Running;
use sagamesh::{BatchSubscriber, Failure, Handled, Policy, Received, Service, Tx};
use sagamesh_testkit::wait;
use uuid::Uuid;

use crate::probe::{Act, AnswerOpened, Answered, LOCK, Opened, service};
use crate::world::{PATIENCE, World};

pub(super) const EVENTS: u32 = 200;

/// One event for each of many keys.
fn events() -> Vec<Opened> {
    (1..=EVENTS).map(|n| Opened { id: Uuid::from_u128(n.into()), n }).collect()
}

/// Leaves [`EVENTS`] events in the stream, which no subscriber has handled.
pub(super) async fn publish_backlog(world: &World) {
    let publisher = world.run(crate::probe::service()).await;
    publisher.publish(&events()).await.unwrap();
    world.until_published().await;
    publisher.stop().await.unwrap();
}

/// Publishes a backlog, then starts the service with one transaction at a time.
pub(super) async fn run(world: &World, service: Service) -> Running {
    publish_backlog(world).await;
    let mut config = world.config();
    config.process.concurrency = 1;
    Running::start(service, config).await.unwrap()
}

/// A subscriber that answers every event but the one that begins after a quarter of the backlog. For that event, `act` gets the
/// attempt and decides. Also returns the event's number, which is set once it has begun.
fn single_out_one_event(act: fn(u32) -> Act) -> (AnswerOpened, Arc<OnceLock<u32>>) {
    let begun = AtomicU32::new(0);
    let number = Arc::new(OnceLock::new());
    let chosen = Arc::clone(&number);
    let subscriber = AnswerOpened::script(move |received| {
        if begun.fetch_add(1, Ordering::Relaxed) == EVENTS / 4 {
            chosen.set(received.event.n).unwrap();
        }
        if chosen.get() == Some(&received.event.n) { act(received.attempt) } else { Act::Answer }
    });
    (subscriber, number)
}

/// The number of transactions that settled the events.
async fn transactions(world: &World) -> i64 {
    world.count("select count(distinct xmin::text) from mesh.inbox where subscriber like 'answer%'").await
}

/// Asserts that every event had one effect, and that its answer has the same id as without batching.
async fn assert_settled(world: &World, subscriber: &str, keys: impl Iterator<Item = u32>) {
    world.until_published().await;
    let stored = world.stored().await;
    let opened: Vec<_> = stored.iter().filter(|message| message.header("ce-type") == "probe.opened.v1").collect();
    let answers: HashSet<Uuid> = stored
        .iter()
        .filter(|message| message.header("ce-type") == "probe.answered.v1")
        .map(|message| message.header("ce-id").parse().unwrap())
        .collect();
    let keys: HashSet<String> = keys.map(|n| Uuid::from_u128(n.into()).to_string()).collect();
    let expected: HashSet<Uuid> = opened
        .iter()
        .filter(|message| keys.contains(message.header("ce-subject")))
        .map(|message| ids::derive(message.header("ce-id").parse().unwrap(), &format!("probe/{subscriber}"), 0))
        .collect();
    assert_eq!(expected.len(), keys.len());
    assert_eq!(answers, expected);
    let effects = i64::try_from(keys.len()).unwrap();
    assert_eq!(world.count("select count(*) from effect").await, effects);
    assert_eq!(world.count("select count(distinct event_id) from effect").await, effects);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backlog_shares_transactions() {
    let world = World::start().await;
    let running = run(&world, service().subscribe(AnswerOpened::always())).await;
    world.until_count("select count(*) from effect", EVENTS.into()).await;
    assert_settled(&world, "answer-opened", 1..=EVENTS).await;
    running.stop().await.unwrap();
    let transactions = transactions(&world).await;
    assert!(transactions <= i64::from(EVENTS) / 3, "{transactions} transactions");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failing_handler_rolls_back_only_its_own_work() {
    let world = World::start().await;
    // Of every ten events, one fails at first, one is rejected, and one swallows a statement's error.
    let subscriber = AnswerOpened::script(|received| match (received.event.n % 10, received.attempt) {
        (3, 1) => Act::Fail("at first"),
        (5, _) => Act::Reject,
        (7, _) => Act::SwallowError,
        _ => Act::Answer,
    });
    let running = run(&world, service().subscribe(subscriber.clone())).await;
    world.until_count("select count(*) from effect", i64::from(EVENTS) * 8 / 10).await;
    world.until_count("select count(*) from mesh.dead_letter", i64::from(EVENTS) * 2 / 10).await;
    assert_settled(&world, "answer-opened", (1..=EVENTS).filter(|n| n % 10 != 5 && n % 10 != 7)).await;
    let first = |n: u32| subscriber.entries().iter().filter(|entry| entry.n == n && entry.attempt == 1).count();
    assert!((1..=2).contains(&first(13)), "perhaps in a batch, then alone as the first attempt");
    assert_eq!(subscriber.entries().iter().filter(|entry| entry.n % 10 == 1 && entry.attempt > 1).count(), 0);
    running.stop().await.unwrap();
}

/// The handlers before it in its batch run once more, and all others go on sharing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rare_failure_reruns_its_batch_once() {
    let world = World::start().await;
    // A batch may hold the whole backlog. The failure comes early, so that at most a quarter of the handlers have run before it.
    let (subscriber, failing) =
        single_out_one_event(|attempt| if attempt == 1 { Act::Fail("at first") } else { Act::Answer });
    let running = run(&world, service().subscribe(subscriber.clone())).await;
    world.until_count("select count(*) from effect", EVENTS.into()).await;
    assert_settled(&world, "answer-opened", 1..=EVENTS).await;
    let entries = subscriber.entries();
    let entered = |n: u32| entries.iter().filter(|entry| entry.n == n).count();
    let others = Vec::from_iter((1..=EVENTS).filter(|n| failing.get() != Some(n)).map(entered));
    assert!(others.iter().all(|times| *times <= 2), "once more, and not again: {others:?}");
    let rerun = others.iter().filter(|times| **times == 2).count();
    assert!(rerun < EVENTS as usize / 3, "only one batch is rerun, not {rerun} handlers");
    let transactions = transactions(&world).await;
    assert!(transactions <= i64::from(EVENTS) / 3, "{transactions} transactions");
    running.stop().await.unwrap();
}

/// A batch that waited while holding its own locks would block others, so batches sharing a few hot rows would barely move.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_locked_row_ends_the_batch_which_commits_its_earlier_work() {
    let world = World::start().await;
    let mut other = world.pool().begin().await.unwrap();
    sqlx::query(LOCK).execute(&mut *other).await.unwrap();
    // One event in the middle of the backlog needs the locked row.
    let (subscriber, hot) = single_out_one_event(|_| Act::Lock);
    let running = run(&world, service().subscribe(subscriber.clone())).await;
    let tries = || subscriber.entries().iter().filter(|entry| Some(&entry.n) == hot.get()).count();
    wait::until("in a batch, then alone", PATIENCE, || async { if tries() == 2 { Ok(()) } else { Err(tries()) } })
        .await
        .unwrap();
    // A single handler before it in its batch runs alone too, perhaps later.
    let committed = world.count("select count(*) from effect").await;
    assert!(committed >= i64::from(EVENTS) / 4 - 1, "only {committed} have committed while the row is locked");
    other.rollback().await.unwrap();
    world.until_count("select count(*) from effect", EVENTS.into()).await;
    assert_settled(&world, "answer-opened", 1..=EVENTS).await;
    assert_eq!(tries(), 2);
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_panic_or_hang_ends_the_batch_and_uses_no_attempts_of_others() {
    let world = World::start().await;
    let subscriber = AnswerOpened::script(|received| match received.event.n {
        20 => Act::Panic,
        60 => Act::TimeOut,
        _ => Act::Answer,
    });
    let running = run(&world, service().subscribe(subscriber.clone())).await;
    world.until_count("select count(*) from effect", i64::from(EVENTS) - 2).await;
    world.until_count("select count(*) from mesh.dead_letter", 1).await;
    let entries = subscriber.entries();
    let counted = entries.iter().filter(|entry| entry.attempt > 1).map(|entry| entry.n).collect::<HashSet<_>>();
    assert_eq!(counted, HashSet::from([20]), "no other event used an attempt");
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_statement_timeout_applies_in_a_batch() {
    let world = World::start().await;
    let note = "alter table effect add allowed interval default current_setting('statement_timeout')::interval";
    sqlx::query(note).execute(world.pool()).await.unwrap();
    let running = run(&world, service().subscribe(AnswerOpened::always())).await;
    world.until_count("select count(*) from effect", EVENTS.into()).await;
    assert!(transactions(&world).await < EVENTS.into());
    assert_eq!(world.count("select count(*) from effect where allowed <> '1 minute'").await, 0);
    running.stop().await.unwrap();
}

/// Answers a batch of events with one statement.
#[derive(Clone, Copy)]
struct AnswerMany {
    /// The number of an event that makes its batch fail unless it is alone in it.
    fails_in_batch: Option<u32>,
}

impl BatchSubscriber for AnswerMany {
    type Event = Opened;
    const NAME: &'static str = "answer-many";

    fn policy(&self) -> Policy {
        Policy { attempts_max: 2, ..Policy::default() }
    }

    async fn handle(&self, tx: &mut Tx, batch: &[Received<Opened>]) -> Result<Vec<Handled>, Failure> {
        let events: Vec<Uuid> = batch.iter().map(|received| received.metadata.id).collect();
        let keys: Vec<Uuid> = batch.iter().map(|received| received.event.id).collect();
        let numbers: Vec<i64> = batch.iter().map(|received| received.event.n.into()).collect();
        sqlx::query("insert into effect (event_id, key, n) select * from unnest($1::uuid[], $2::uuid[], $3::bigint[])")
            .bind(events)
            .bind(keys)
            .bind(numbers)
            .execute(&mut *tx)
            .await?;
        for received in batch {
            let Opened { id, n } = received.event;
            tx.publish_for(&received.metadata, &Answered { id, n })?;
        }
        if batch.len() > 1 && batch.iter().any(|received| Some(received.event.n) == self.fails_in_batch) {
            return Err(anyhow::anyhow!("fails in a batch").into());
        }
        Ok(vec![Handled::Effect; batch.len()])
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_subscriber_handles_many_events_in_one_call() {
    let world = World::start().await;
    let running = run(&world, service().subscribe_batch(AnswerMany { fails_in_batch: None })).await;
    world.until_count("select count(*) from effect", EVENTS.into()).await;
    let transactions = transactions(&world).await;
    assert!(transactions <= i64::from(EVENTS) / 3, "{transactions} transactions");
    assert_settled(&world, "answer-many", 1..=EVENTS).await;
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_batch_is_redelivered_one_by_one_and_uses_no_attempt() {
    let world = World::start().await;
    let running = run(&world, service().subscribe_batch(AnswerMany { fails_in_batch: Some(100) })).await;
    world.until_count("select count(*) from effect", EVENTS.into()).await;
    assert_eq!(world.count("select count(*) from mesh.delivery_attempt").await, 0);
    assert_settled(&world, "answer-many", 1..=EVENTS).await;
    running.stop().await.unwrap();
}
