//! A key's order across a service's subscribers, with the setting `mesh.key_order` and without.

use sagamesh::testing::{Running, RunningKv};
use serde_json::{Value, json};

use super::ledger::{self, Audit, Cancel, Confirm, Mail, PARKED, Refund, add_fault, expect, handled, publish};
use crate::fixtures::kv::probe as without_database;
use crate::fixtures::kv::world::KvWorld;
use crate::fixtures::operator::Operator;
use crate::probe::service;
use crate::world::World;

const BOTH: &[&str] = &["confirm", "cancel"];

async fn with_setting() -> World {
    let metadata = json!({ "mesh.key_order": "across_subscribers", "mesh.key_order.except": "mail" });
    ledger::start(json!({ "metadata": metadata })).await
}

async fn run_both(world: &World) -> Running {
    world.run(service().subscribe(Confirm).subscribe(Cancel)).await
}

fn pause_of(subscriber: &str) -> Value {
    json!({ "subscriber": subscriber, "who": "kim", "reason": "a test" })
}

/// Has the first of 150 events fail while the others wait, which are more than a process keeps in memory.
async fn with_failing_backlog() -> (World, Running) {
    let world = ledger::start(json!({ "max_ack_pending": 1_000 })).await;
    add_fault(&world, "confirm", 1, false).await;
    let running = run_both(&world).await;
    publish(&world, 1, (1, 150)).await;
    world.until_count(PARKED, 150).await;
    (world, running)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failing_key_keeps_its_order_across_subscribers_whatever_its_backlog() {
    let (world, running) = with_failing_backlog().await;
    publish(&world, 2, (1, 2)).await;
    expect(&world, 2, BOTH, 1..=2).await;
    assert_eq!(handled(&world, 1, BOTH).await, [0; 0]);
    ledger::remove_faults(&world).await;
    expect(&world, 1, BOTH, 1..=150).await;
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_the_setting_a_parked_retry_holds_up_no_other_subscriber_once_it_is_paused() {
    let (world, running) = with_failing_backlog().await;
    Operator::of(&world).await.ask("subscriber.pause", pause_of("confirm")).await;
    expect(&world, 1, BOTH, (2..=150).step_by(2)).await;
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_the_setting_a_dead_letter_holds_back_its_own_subscriber_only() {
    let world = ledger::start(json!({})).await;
    add_fault(&world, "confirm", 1, true).await;
    let running = run_both(&world).await;
    publish(&world, 1, (1, 4)).await;
    expect(&world, 1, BOTH, [2, 4]).await;
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_letter_holds_back_its_key_for_every_subscriber_that_has_not_opted_out() {
    let world = with_setting().await;
    add_fault(&world, "confirm", 1, true).await;
    let running = world.run(service().subscribe(Confirm).subscribe(Audit).subscribe(Cancel).subscribe(Mail)).await;
    publish(&world, 1, (1, 4)).await;
    publish(&world, 2, (1, 2)).await;
    world.until_acknowledged(6).await;
    assert_eq!(handled(&world, 1, BOTH).await, [0; 0]);
    assert_eq!(handled(&world, 1, &["audit"]).await, [1], "the failed event itself is not held back");
    assert_eq!(handled(&world, 1, &["mail"]).await, [2, 4]);
    assert_eq!(handled(&world, 2, BOTH).await, [1, 2]);

    ledger::remove_faults(&world).await;
    Operator::of(&world).await.redrive(json!({ "reason": "rejected" }), 1).await;
    expect(&world, 1, &["confirm", "audit", "cancel"], [1, 1, 2, 3, 3, 4]).await;
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pause_holds_back_its_keys_for_every_subscriber_and_they_resume_in_order() {
    let world = with_setting().await;
    let running = run_both(&world).await;
    let operator = Operator::of(&world).await;
    operator.ask("subscriber.pause", pause_of("confirm")).await;
    publish(&world, 1, (1, 40)).await;
    world.until_count(PARKED, 40).await;
    operator.ask("subscriber.resume", pause_of("confirm")).await;
    publish(&world, 1, (41, 50)).await;
    expect(&world, 1, BOTH, 1..=50).await;
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_call_is_made_ahead_of_a_dead_letter_and_a_discard_releases_it() {
    let world = with_setting().await;
    add_fault(&world, "confirm", 3, true).await;
    let running = world.run(service().subscribe(Confirm).subscribe_call(Refund(world.pool().clone()))).await;
    publish(&world, 1, (1, 6)).await;
    world.until_acknowledged(6).await;
    assert_eq!(handled(&world, 1, &["confirm", "refund"]).await, [1, 2]);
    Operator::of(&world).await.discard(json!({ "reason": "rejected" }), 1).await;
    expect(&world, 1, &["confirm", "refund"], [1, 2, 4, 5, 6]).await;
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_retries_of_a_subscriber_that_has_opted_out_hold_up_no_other() {
    let world = with_setting().await;
    add_fault(&world, "mail", 2, false).await;
    let running = world.run(service().subscribe(Confirm).subscribe(Cancel).subscribe(Mail)).await;
    publish(&world, 1, (1, 4)).await;
    expect(&world, 1, BOTH, 1..=4).await;
    assert_eq!(world.count("select count(*) from mesh.dead_letter where state = 'dead'").await, 0);
    ledger::remove_faults(&world).await;
    expect(&world, 1, &["mail"], [2, 4]).await;
    running.stop().await.unwrap();
}

#[tokio::test]
async fn a_service_without_a_database_refuses_the_setting() {
    let world = KvWorld::start().await;
    ledger::reconfigure(&world.jetstream().await, |config| {
        config.metadata.insert("mesh.key_order".to_owned(), "across_subscribers".to_owned());
    })
    .await;
    let service = without_database::service(without_database::always());
    let refused = RunningKv::start(service, world.config()).await.unwrap_err().to_string();
    assert!(refused.contains("mesh.key_order, which needs a database"), "{refused}");
}
