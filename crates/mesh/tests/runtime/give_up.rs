//! A call that fails for good runs its function for giving up, and is never made again.

use std::time::Duration;

use anyhow::anyhow;
use sagamesh::testing::{TestBed, message};
use sagamesh::{Failure, Verdict};
use sagamesh_testkit::wait;
use uuid::Uuid;

use crate::fixtures::outage::{CONCURRENCY, Charge};
use crate::probe::{Answered, opened, service};
use crate::world::{PATIENCE, World, database, execute};

#[tokio::test]
async fn after_the_last_attempt_only_the_function_is_retried_and_commits_once() {
    let database = database().await;
    let charge = Charge::default();
    charge.failures.lock().unwrap().push(Failure::Retry(anyhow!("not yet")));
    let raw = message(&opened(1, 0), Uuid::from_u128(7)).unwrap();
    // Each delivery uses a new process.
    let bed = || TestBed::new(service().subscribe_call(charge.clone()), database.pool().clone());
    let mut verdicts = Vec::new();
    for delivery in 0..4 {
        verdicts.push(bed().deliver_message(raw.clone(), delivery > 0).await.remove(0).1);
    }
    assert_eq!(verdicts[2..], [Verdict::Handled, Verdict::Duplicate], "{verdicts:?}");
    charge.assert_ran(2, 2);
    assert_eq!(bed().published::<Answered>().await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_crash_in_the_last_attempt_gives_up_without_another_call() {
    let database = database().await;
    let charge = Charge::default();
    let raw = message(&opened(1, 0), Uuid::from_u128(7)).unwrap();
    let bed = TestBed::new(service().subscribe_call(charge.clone()), database.pool().clone());
    bed.deliver_message(raw.clone(), false).await;
    // A crash leaves an attempt that is counted and has no error.
    execute(bed.pool(), "update mesh.delivery_attempt set attempts = 2").await;
    assert_eq!(bed.deliver_message(raw, true).await, [("charge", Verdict::Handled)]);
    charge.assert_ran(1, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_time_limit_cuts_a_back_off_short_and_survives_a_restart() {
    let world = World::start().await;
    let charge =
        Charge { backoff: Duration::from_hours(20), limit: Some(Duration::from_hours(1)), ..Charge::default() };
    let running = world.run(service().subscribe_call(charge.clone())).await;
    running.publish(&[opened(1, 0)]).await.unwrap();
    world.until_count("select count(*) from mesh.dead_letter where state = 'parked'", 1).await;
    running.stop().await.unwrap();

    let pass_an_hour = "update mesh.call set first_called_at = first_called_at - interval '1 hour';
                        update mesh.dead_letter set retry_at = retry_at - interval '1 hour'";
    execute(world.pool(), pass_an_hour).await;
    let running = world.run(service().subscribe_call(charge.clone())).await;
    world.until_count("select count(*) from mesh.dead_letter", 0).await;
    charge.assert_ran(1, 1);
    running.stop().await.unwrap();
}

async fn until_calls(charge: &Charge, calls: usize) {
    let made = || async { Some(charge.calls.lock().unwrap().len()).filter(|made| *made != calls).map_or(Ok(()), Err) };
    wait::until("the calls", PATIENCE, made).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn parked_calls_run_at_their_concurrency_and_give_up_while_others_hang() {
    const PARKED: &str = "select count(*) from mesh.dead_letter where state = 'parked'";
    let world = World::start().await;
    let backoff = Duration::from_mins(30);
    let limit = Some(Duration::from_hours(1));
    let charge = Charge { backoff, limit, hangs: true, ..Charge::default() };
    let running = world.run(service().subscribe_call(charge.clone())).await;
    running.publish(&Vec::from_iter((1..=8).map(|key| opened(key, 0)))).await.unwrap();
    world.until_count(PARKED, 8).await;

    execute(world.pool(), "update mesh.dead_letter set retry_at = now()").await;
    until_calls(&charge, 8 + CONCURRENCY).await;

    // Every permit and every place of the backlog is now taken by a call that hangs.
    execute(world.pool(), "update mesh.call set first_called_at = first_called_at - interval '1 hour'").await;
    world.until_count(PARKED, 3).await;
    assert_eq!(charge.give_ups.lock().unwrap().len(), 8 - CONCURRENCY);
    until_calls(&charge, 8 + CONCURRENCY).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_that_waits_for_a_permit_gives_up_at_its_time_limit() {
    let world = World::start().await;
    let backoff = Duration::from_secs(2);
    let limit = Some(Duration::from_secs(3));
    let charge = Charge { backoff, limit, hangs: true, ..Charge::default() };
    let running = world.run(service().subscribe_call(charge.clone())).await;
    // The calls that hang are waiting for their permits long before the first call is due again.
    running.publish(&Vec::from_iter((1..=9).map(|key| opened(key, (key > 1).into())))).await.unwrap();
    world.until_count("select count(*) from mesh.inbox", 1).await;
    assert_eq!(charge.give_ups.lock().unwrap().len(), 1);
}
