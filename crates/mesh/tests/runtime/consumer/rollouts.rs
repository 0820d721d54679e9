//! A declared subscriber gets every event once and in order, whichever build receives it.

use std::time::Duration;

use async_nats::jetstream::consumer::Config;
use envelope::Timestamp;
use protocol::nats::AWAITED_FOR;
use sagamesh::clock::{Clock, System};
use sagamesh::{Failure, Handled, Kv, Received, Service, Subscriber};
use sagamesh_testkit::wait;
use serde_json::json;
use uuid::Uuid;

use super::ledger::{self, Audit, Cancel, Confirm, PARKED, expect, handled, publish};
use crate::fixtures::kv::probe as without_database;
use crate::fixtures::kv::world::KvWorld;
use crate::fixtures::operator::Operator;
use crate::probe::{Opened, SERVICE, opened, service};
use crate::world::{PATIENCE, execute, metrics};

fn old_build() -> Service {
    service().subscribe(Confirm)
}

/// Adds a subscriber of a new event type, and a second one of the old type.
fn new_build() -> Service {
    old_build().subscribe(Cancel).subscribe(Audit)
}

fn declare(config: &mut Config, subscriber: &str, event: &str) {
    let entry = json!({ "event": format!("probe.{event}"), "majors": [1] });
    config.metadata.insert(format!("mesh.subscriber.{subscriber}"), entry.to_string());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_subscriber_gets_every_event_across_a_rollout_a_rollback_and_a_second_rollout() {
    let world = ledger::start(json!({ "filter_subject": "evt.probe.opened.v1.*" })).await;
    let old = world.run(old_build()).await;
    publish(&world, 1, (1, 1)).await;
    expect(&world, 1, &["confirm"], [1]).await;

    ledger::reconfigure(&world.jetstream().await, |config| {
        config.filter_subject = "evt.probe.>".to_owned();
        declare(config, "cancel", "answered");
        declare(config, "audit", "opened");
    })
    .await;
    // The event of the new type makes the old build read the declarations at once.
    publish(&world, 1, (2, 5)).await;
    expect(&world, 1, &["confirm"], [1, 3, 5]).await;
    world.until_count(PARKED, 4).await;

    let new = world.run(new_build()).await;
    expect(&world, 1, &["cancel"], [2, 4]).await;
    expect(&world, 1, &["audit"], [3, 5]).await;
    new.stop().await.unwrap();
    old.stop().await.unwrap();

    let rolled_back = world.run(old_build()).await;
    publish(&world, 1, (6, 9)).await;
    expect(&world, 1, &["confirm"], [1, 3, 5, 7, 9]).await;
    rolled_back.stop().await.unwrap();

    let new = world.run(new_build()).await;
    publish(&world, 1, (10, 11)).await;
    expect(&world, 1, &["cancel"], [2, 4, 6, 8, 10]).await;
    expect(&world, 1, &["audit"], [3, 5, 7, 9, 11]).await;
    world.until_count(PARKED, 0).await;
    new.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_subscriber_has_its_place_in_the_order_while_it_is_awaited_or_a_replica_has_it() {
    let world = ledger::start(json!({ "metadata": { "mesh.key_order": "across_subscribers" } })).await;
    let await_until = async |time: &str| {
        ledger::reconfigure(&world.jetstream().await, |config| {
            declare(config, "cancel", "answered");
            config.metadata.insert("mesh.awaited.cancel".to_owned(), time.to_owned());
        })
        .await;
    };
    await_until("2999-01-01T00:00:00Z").await;
    let old = world.run(old_build()).await;
    publish(&world, 1, (1, 3)).await;
    world.until_acknowledged(3).await;
    assert_eq!(handled(&world, 1, &["confirm"]).await, [1], "no replica has had it yet");
    old.stop().await.unwrap();

    await_until("2001-01-01T00:00:00Z").await;
    let new = world.run(old_build().subscribe(Cancel)).await;
    expect(&world, 1, &["confirm", "cancel"], 1..=3).await;
    new.stop().await.unwrap();

    let old = world.run(old_build()).await;
    publish(&world, 1, (4, 5)).await;
    world.until_acknowledged(5).await;
    assert_eq!(handled(&world, 1, &["confirm", "cancel"]).await, [1, 2, 3], "a replica may still have it");
    execute(world.pool(), "update mesh.subscriber set seen_at = '-infinity' where name = 'cancel'").await;
    expect(&world, 1, &["confirm", "cancel"], [1, 2, 3, 5]).await;
    assert_eq!(world.count(PARKED).await, 1);
    // Key 2 is overtaken by a delivery that was never parked. Nothing overtakes the last event of key 3.
    publish(&world, 2, (2, 3)).await;
    publish(&world, 3, (1, 2)).await;
    expect(&world, 2, &["confirm"], [3]).await;
    world.until_count(PARKED, 3).await;
    old.stop().await.unwrap();

    let new = world.run(old_build().subscribe(Cancel)).await;
    expect(&world, 3, &["confirm", "cancel"], [1, 2]).await;
    let operator = Operator::of(&world).await;
    operator.until_reasons(&["overtaken", "overtaken"]).await;
    assert_eq!(handled(&world, 2, &["cancel"]).await, [0; 0]);

    // An overtaken dead letter blocks only its own subscriber, also after a redrive that fails.
    publish(&world, 1, (6, 7)).await;
    expect(&world, 1, &["confirm"], [1, 3, 5, 7]).await;
    ledger::add_fault(&world, "cancel", 4, true).await;
    operator.redrive(json!({ "reason": "overtaken" }), 1).await;
    expect(&world, 2, &["cancel"], [2]).await;
    publish(&world, 1, (8, 9)).await;
    expect(&world, 1, &["confirm"], [1, 3, 5, 7, 9]).await;
    ledger::remove_faults(&world).await;
    assert_eq!(handled(&world, 1, &["cancel"]).await, [2]);

    // The events that were passed meanwhile need a redrive too, and one redrive takes them all.
    operator.discard(json!({ "reason": "overtaken" }), 2).await;
    operator.until_reasons(&["behind", "overtaken"]).await;
    operator.redrive(json!({ "reason": "overtaken" }), 3).await;
    expect(&world, 1, &["cancel"], [2, 6, 8]).await;
    new.stop().await.unwrap();
}

#[tokio::test]
async fn a_replica_reports_for_how_long_a_new_subscriber_has_been_awaited() {
    let until = Timestamp::from_offset(System.now().as_offset() + AWAITED_FOR - Duration::from_secs(100));
    let world = ledger::start(json!({ "metadata": { "mesh.awaited.stalled": until } })).await;
    ledger::reconfigure(&world.jetstream().await, |config| declare(config, "stalled", "answered")).await;
    let old = world.run(old_build()).await;
    let series = r#"subscriber_awaited_seconds{subscriber="stalled"} "#;
    let seconds = wait::until(series, PATIENCE, || async {
        let text = metrics(&old).await;
        text.lines().find_map(|line| line.strip_prefix(series)?.parse::<f64>().ok()).ok_or(text.clone())
    });
    assert!((100.0..200.0).contains(&seconds.await.unwrap()));
    old.stop().await.unwrap();
}

/// The only subscriber of an old build without a database.
struct Ignore;

impl Subscriber<Kv> for Ignore {
    type Event = Opened;
    const NAME: &'static str = "ignore";

    async fn handle(&self, _: &mut Kv, _: Received<Opened>) -> Result<Handled, Failure> {
        Ok(Handled::Effect)
    }
}

#[tokio::test]
async fn a_service_without_a_database_keeps_the_events_of_a_subscriber_that_it_lacks() {
    let world = KvWorld::start().await;
    ledger::reconfigure(&world.jetstream().await, |config| declare(config, "send-note", "opened")).await;
    let old = world.run(Service::without_database(SERVICE, "test").subscribe(Ignore)).await;
    for n in 1..=3 {
        world.publish(&opened(1, n), Uuid::from_u128(n.into()), &n.to_string()).await;
    }
    world.until_acknowledged().await;
    old.stop().await.unwrap();

    let subscriber = without_database::always();
    let new = world.run(without_database::service(subscriber.clone()).subscribe(Ignore)).await;
    subscriber.until(3).await;
    assert_eq!(subscriber.runs(), [(1, 1), (2, 1), (3, 1)]);
    new.stop().await.unwrap();
}
