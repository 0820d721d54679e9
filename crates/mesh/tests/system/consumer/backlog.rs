//! The backlog of one key or one tenant is parked when it fills the acknowledgement window, so that it holds up no other.
//!
//! The window has 64 slots. The busy handlers are slow while the test holds a lock, so only parking lets the other event in.

use std::time::Duration;

use sagamesh::prelude::*;
use sagamesh::testing::Running;
use sagamesh_testkit::wait;
use serde_json::json;
use sqlx::{Postgres, Transaction};
use tokio::time::Instant;
use uuid::Uuid;

use super::replicas::assert_in_order;
use crate::fixtures::operator::Operator;
use crate::fixtures::tenant::TENANT;
use crate::probe::{Act, AnswerOpened, Answered, LOCK, Opened, SERVICE, service};
use crate::world::{PATIENCE, World, durable, execute, stream};

/// The `n` of the event that must not wait.
const CALM: u32 = 0;
const CALM_HANDLED: &str = "select count(*) from effect where n = 0";
const EFFECTS: &str = "select count(*) from effect";
const LEFT: &str = "select count(*) from mesh.dead_letter";

async fn world() -> World {
    let mut ordered = durable();
    ordered["metadata"] = json!({ "mesh.order": "across_replicas" });
    ordered["max_ack_pending"] = json!(64);
    World::declared(&stream(), &ordered).await
}

/// Publishes the events `first` to `last` of a tenant. `event_type` and `key` are SQL expressions of their number `n`.
async fn publish(world: &World, tenant: u32, (first, last): (u32, u32), event_type: &str, key: &str) {
    let publish = format!(
        "begin; select mesh.set_context('tenant', '{tenant}');
         select mesh.publish('probe.' || {event_type} || '.v1', id, json_build_object('id', id, 'n', n))
         from generate_series({first}, {last}) n, lateral (select lpad(({key})::text, 32, '0')::uuid::text) key (id); commit"
    );
    execute(world.pool(), publish).await;
    world.until_published().await;
}

async fn publish_calm(world: &World) {
    publish(world, 2, (CALM, CALM), "'opened'", "999999").await;
}

/// Stores the events before any subscriber runs.
async fn with_backlog(world: &World, events: u32, event_type: &str, key: &str) -> Running {
    let publisher = world.run(service()).await;
    publish(world, 1, (1, events), event_type, key).await;
    publish_calm(world).await;
    publisher
}

/// Holds up a busy handler for 50 ms at a time, until the transaction ends.
async fn slow_down(world: &World) -> Transaction<'static, Postgres> {
    let mut lock = world.pool().begin().await.unwrap();
    sqlx::query(LOCK).execute(&mut *lock).await.unwrap();
    lock
}

async fn note(tx: &mut Tx, id: Uuid, n: u32) -> Result<Handled, Failure> {
    let note = "insert into effect (event_id, key, n) select $1, $1, $2
                from pg_sleep(case when $2 = 0 or pg_try_advisory_xact_lock_shared(7) then 0 else 0.05 end)";
    sqlx::query(note).bind(id).bind(i64::from(n)).execute(&mut *tx).await?;
    Ok(Handled::Effect)
}

#[subscriber("on-opened")]
async fn on_opened(tx: &mut Tx, Opened { id, n }: Opened) -> Result<Handled, Failure> {
    note(tx, id, n).await
}

#[subscriber("on-answered")]
async fn on_answered(tx: &mut Tx, Answered { id, n }: Answered) -> Result<Handled, Failure> {
    note(tx, id, n).await
}

const BOTH_TYPES: &str = "case when n % 3 = 0 then 'answered' else 'opened' end";

async fn assert_all_in_order(world: &World, events: i64) {
    world.until_count(EFFECTS, events).await;
    world.until_count(LEFT, 0).await;
    assert_in_order(world).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_busy_key_holds_up_no_other_and_keeps_its_order_across_subscribers_and_replicas() {
    let world = world().await;
    let publisher = with_backlog(&world, 300, BOTH_TYPES, "1").await;
    let slow = slow_down(&world).await;
    let replica = || world.run(service().subscribe(OnOpened).subscribe(OnAnswered));
    let first = replica().await;
    world.until_count(CALM_HANDLED, 1).await;
    assert!(world.count(EFFECTS).await < 230, "it did not wait until fewer than a window of the others were left");

    // These join the parked ones one by one, while the backlog changes hands.
    let second = replica().await;
    publish(&world, 1, (301, 320), BOTH_TYPES, "1").await;
    first.stop().await.unwrap();
    slow.rollback().await.unwrap();
    publish(&world, 1, (321, 340), BOTH_TYPES, "1").await;
    assert_all_in_order(&world, 341).await;
    for running in [publisher, second] {
        running.stop().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failing_key_with_a_backlog_holds_up_no_other() {
    let world = world().await;
    let publisher = with_backlog(&world, 150, "'opened'", "1").await;
    let script = |received: &Received<Opened>| if received.event.n == 1 { Act::Fail("a bug") } else { Act::Answer };
    let failing = AnswerOpened::script(script).waiting(Duration::from_secs(200));
    let running = world.run(service().subscribe(failing.clone())).await;
    world.until_count(CALM_HANDLED, 1).await;
    // The next process must assume that a delivery which was not parked yet has had an attempt.
    world.until_count(LEFT, 150).await;
    assert_eq!(world.count(EFFECTS).await, 1, "nothing passes the failing event");
    running.stop().await.unwrap();

    execute(world.pool(), "update mesh.dead_letter set retry_at = now() where retry_at > now()").await;
    let fixed = AnswerOpened::always();
    let running = world.run(service().subscribe(fixed.clone())).await;
    assert_all_in_order(&world, 151).await;
    let attempts: Vec<_> =
        failing.entries().iter().chain(&fixed.entries()).filter(|it| it.n == 1).map(|it| it.attempt).collect();
    assert_eq!(attempts, Vec::from_iter(1..=attempts.len() as u32), "parking neither uses nor forgets an attempt");
    assert!(fixed.entries().iter().all(|entry| entry.n == 1 || entry.attempt == 1));
    for running in [publisher, running] {
        running.stop().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pause_in_a_parked_backlog_holds_up_its_own_subscriber_only() {
    let world = world().await;
    let publisher = with_backlog(&world, 300, BOTH_TYPES, "1").await;
    let slow = slow_down(&world).await;
    let running = world.run(service().subscribe(OnOpened).subscribe(OnAnswered)).await;
    world.until_count(CALM_HANDLED, 1).await;
    // It would answer the operator too.
    publisher.stop().await.unwrap();
    let operator = Operator::of(&world).await;
    let request = json!({ "subscriber": "on-answered", "who": "kim", "reason": "-" });
    operator.ask("subscriber.pause", request.clone()).await;
    slow.rollback().await.unwrap();
    world.until_count("select count(*) from effect where n % 3 > 0", 200).await;
    assert!(world.count(LEFT).await > 0);
    operator.ask("subscriber.resume", request).await;
    world.until_count(EFFECTS, 301).await;
    let overtaken =
        "select count(*) from (select n, lag(n) over (partition by key, n % 3 = 0 order by position) from effect) e
                     where n <= lag";
    assert_eq!(world.count(overtaken).await, 0);
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tenant_with_a_backlog_on_many_keys_holds_up_no_other() {
    #[subscriber("fair", fairness = Fairness::among(TENANT), shares_transactions = false)]
    async fn fair(tx: &mut Tx, Opened { id, n }: Opened) -> Result<Handled, Failure> {
        if n != CALM {
            sqlx::query("select pg_advisory_xact_lock_shared(7)").execute(&mut *tx).await?;
        }
        note(tx, id, n).await
    }
    let world = world().await;
    let publisher = with_backlog(&world, 200, "'opened'", "1 + n % 100").await;
    let blocked = slow_down(&world).await;
    let mut config = world.config();
    config.process.concurrency = 2;
    let running = Running::start(service().subscribe(Fair), config).await.unwrap();
    // The calm event has entered the window while every worker is blocked.
    let stream = world.jetstream().await.get_stream(sagamesh::STREAM).await.unwrap();
    wait::until("every event to be delivered", PATIENCE, || async {
        let delivered = stream.consumer_info(SERVICE).await.unwrap().delivered.stream_sequence;
        if delivered == 201 { Ok(()) } else { Err(delivered) }
    })
    .await
    .unwrap();
    assert_eq!(world.count(EFFECTS).await, 0);
    blocked.rollback().await.unwrap();
    assert_all_in_order(&world, 201).await;
    for running in [publisher, running] {
        running.stop().await.unwrap();
    }
}

/// A busy machine can only make it slower, so this checks that the rate is not exceeded.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_tenant_has_a_rate_limit_of_its_own_across_replicas() {
    #[subscriber("limited", fairness = Fairness::among(TENANT).rate_for_each(Rate::per_second(5)))]
    async fn limited(tx: &mut Tx, Opened { id, n }: Opened) -> Result<Handled, Failure> {
        note(tx, id, n).await
    }
    let world = world().await;
    let publisher = with_backlog(&world, 600, "'opened'", "n").await;
    publish(&world, 3, (1_001, 1_006), "'opened'", "n").await;
    let begun = Instant::now();
    let replicas = [world.run(service().subscribe(Limited)).await, world.run(service().subscribe(Limited)).await];
    // The third tenant is over its limit too, and its parked deliveries do not wait behind those of the first.
    world.until_count("select count(*) from effect where n = 0 or n > 1000", 7).await;
    let noisy = world.count("select count(*) from effect where n between 1 and 600").await;
    assert!(noisy as f64 <= 1.0 + 5.0 * begun.elapsed().as_secs_f64(), "{noisy} in {:?}", begun.elapsed());
    assert!(begun.elapsed() >= Duration::from_secs(1));
    for running in replicas.into_iter().chain([publisher]) {
        running.stop().await.unwrap();
    }
}
