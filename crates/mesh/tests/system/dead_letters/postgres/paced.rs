//! A paused or rate-limited subscriber's deliveries are parked, and hold up no other subscriber.

use std::time::Duration;

use sagamesh::prelude::*;
use sagamesh::testing::Running;
use sagamesh_testkit::wait::elapse;
use serde_json::json;

use crate::fixtures::fault::{Fault, effects, run_until_dead_lettered};
use crate::fixtures::operator::Operator;
use crate::probe::{AnswerOpened, Opened, opened, service};
use crate::world::{World, execute};

const EFFECTS: &str = "select count(*) from effect";
const OTHER_HANDLED: &str = "select count(*) from mesh.inbox where subscriber = 'other' and no_effect is null";

#[subscriber("other")]
async fn other(_: &mut Tx, _: Opened) -> Result<Handled, Failure> {
    Ok(Handled::Effect)
}

#[subscriber("limited", rate_limit = Rate::per_second(20))]
async fn limited(tx: &mut Tx, event: Opened) -> Result<Handled, Failure> {
    let insert = sqlx::query("insert into effect (event_id, key, n) values ($1, $1, $2)");
    insert.bind(event.id).bind(i64::from(event.n)).execute(&mut *tx).await?;
    Ok(Handled::Effect)
}

async fn set(operator: &Operator, action: &str) {
    let request = json!({ "subscriber": "answer-opened", "who": "kim", "reason": "maintenance" });
    operator.ask(&format!("subscriber.{action}"), request).await;
}

/// Events `numbers` of each of ten keys.
fn of_ten_keys(numbers: std::ops::RangeInclusive<u32>) -> Vec<Opened> {
    numbers.flat_map(|n| (1..=10).map(move |key| opened(key, n))).collect()
}

/// More events wait than the consumer's window of 256 holds.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pause_survives_a_restart_keeps_order_and_holds_up_no_other_subscriber() {
    let world = World::start().await;
    let subscriber = AnswerOpened::always();
    let replica = || world.run(service().subscribe(subscriber.clone()).subscribe(Other));
    let first = replica().await;
    let operator = Operator::of(&world).await;
    first.publish(&of_ten_keys(1..=1)).await.unwrap();
    world.until_count(EFFECTS, 10).await;
    set(&operator, "pause").await;
    first.publish(&of_ten_keys(2..=28)).await.unwrap();
    world.until_acknowledged(290).await;
    first.stop().await.unwrap();

    let second = replica().await;
    second.publish(&of_ten_keys(29..=29)).await.unwrap();
    world.until_acknowledged(300).await;
    // A backlog that crowds the window is acknowledged before the other subscriber has handled it.
    world.until_count(OTHER_HANDLED, 290).await;
    world.until_count("select count(*) from mesh.dead_letter", 280).await;
    assert_eq!(world.count(EFFECTS).await, 10);
    let listed = &operator.ask("subscriber.list", json!({})).await["subscribers"][0];
    assert_eq!((&listed["parked"], &listed["pause"]["who"]), (&json!(280), &json!("kim")));

    set(&operator, "resume").await;
    second.publish(&of_ten_keys(30..=30)).await.unwrap();
    world.until_count(EFFECTS, 300).await;
    for key in 1..=10 {
        assert_eq!(effects(&world, key).await, Vec::from_iter(1..=30));
    }
    second.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backlog_of_100_000_holds_up_neither_deliveries_nor_retries_of_others() {
    let world = World::start().await;
    let running = world.run(service().subscribe(AnswerOpened::always()).subscribe(Limited)).await;
    set(&Operator::of(&world).await, "pause").await;
    let backlog = "
        insert into mesh.dead_letter (subscriber, event_id, event_type, partition_key, state, reason, detail, attempts, subject,
                                      headers, payload, stream_sequence, build, retry_at)
        select 'answer-opened', lpad(n::text, 32, '0')::uuid, 't', n, 'parked', 'retrying', '', 0, 's', '[]', '', n, 'b', now()
        from generate_series(1, 100000) n";
    execute(world.pool(), backlog).await;
    running.publish(&of_ten_keys(1..=1)).await.unwrap();
    world.until_count(EFFECTS, 10).await;
    world
        .until_count("select count(*) from mesh.dead_letter where reason = 'retrying' and attempts = 0", 100_010)
        .await;
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_redrive_during_a_pause_runs_after_it_even_without_attempts_left() {
    let world = World::start().await;
    let fault = Fault::new();
    let subscriber = fault.rejecting().policy(|policy| policy.attempts_max = 1);
    let running = run_until_dead_lettered(&world, &subscriber, &[opened(1, 1)], 1).await;
    let operator = Operator::of(&world).await;
    set(&operator, "pause").await;
    fault.fix();
    assert_eq!(operator.redrive(json!({}), 1).await["outcomes"], json!({ "waits": 1 }));
    assert_eq!(world.count(EFFECTS).await, 0);
    set(&operator, "resume").await;
    world.until_count(EFFECTS, 1).await;
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_low_limit_costs_the_waiting_deliveries_no_attempt() {
    #[subscriber("hourly", rate_limit = Rate::per_hour(1))]
    async fn hourly(tx: &mut Tx, event: Opened) -> Result<Handled, Failure> {
        limited(tx, event).await
    }
    let world = World::start().await;
    let running = world.run(service().subscribe(Hourly).subscribe(Other)).await;
    running.publish(&of_ten_keys(1..=1)).await.unwrap();
    world.until_count(OTHER_HANDLED, 10).await;
    elapse(Duration::from_secs(1)).await;
    world.until_count("select count(*) from mesh.dead_letter where reason = 'retrying' and attempts = 0", 9).await;
    world.until_count(EFFECTS, 1).await;
    running.stop().await.unwrap();
}

#[tokio::test]
async fn a_limit_of_zero_is_refused_at_the_start() {
    #[subscriber("never", rate_limit = Rate::per_second(0))]
    async fn never(tx: &mut Tx, event: Opened) -> Result<Handled, Failure> {
        other(tx, event).await
    }
    let world = World::start().await;
    let error = Running::start(service().subscribe(Never), world.config()).await.unwrap_err();
    assert!(error.to_string().contains("`never` has a rate limit of 0"), "{error}");
}
