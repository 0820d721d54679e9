//! With order across replicas, every replica works, and a key's events commit in stream order whatever happens to them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use sagamesh::config::{Config, RelayMode};
use sagamesh::prelude::*;
use sagamesh::testing::Running;
use sagamesh_testkit::{NatsOptions, NatsUser, wait};
use serde_json::{Value, json};
use uuid::Uuid;

use super::faults::{assert_one_effect_each, until_entered};
use crate::crash::Replica;
use crate::probe::{Act, AnswerOpened, Opened, SERVICE, service};
use crate::world::{PATIENCE, World, durable, stream};

const KEYS: u32 = 40;

/// No redelivery comes by itself within a test, so only a takeover can bring a message back.
pub(super) fn ordered() -> Value {
    let mut ordered = durable();
    ordered["metadata"] = json!({ "mesh.order": "across_replicas" });
    ordered["ack_wait"] = json!(600_000_000_000_u64);
    ordered
}

/// Adds the setting to the existing consumer.
async fn turn_on(world: &World) {
    let stream = world.jetstream().await.get_stream(sagamesh::STREAM).await.unwrap();
    let mut config = stream.consumer_info(SERVICE).await.unwrap().config;
    config.metadata.insert("mesh.order".to_owned(), "across_replicas".to_owned());
    stream.update_consumer(config).await.unwrap();
}

fn opened(n: u32) -> Opened {
    Opened { id: Uuid::from_u128(u128::from(n % KEYS) + 1), n }
}

fn slow() -> AnswerOpened {
    AnswerOpened::script(|_| Act::Linger(Duration::from_millis(10)))
}

/// Leaves the relaying to the publisher of [`under_load`], so that no replica's start or end holds up the load.
fn without_relay(world: &World) -> Config {
    let mut config = world.config();
    config.relay = RelayMode::Off;
    config
}

/// Keeps a backlog of several events per key while `faults` runs. Returns the number of events.
async fn under_load<T>(world: &World, faults: impl Future<Output = T>) -> (i64, T) {
    let publisher = world.run(service()).await;
    let is_over = AtomicBool::new(false);
    let load = async {
        let mut published = 0;
        while !is_over.load(Ordering::Relaxed) {
            let next = (published..published + 3 * KEYS).map(opened);
            publisher.publish(&next.collect::<Vec<_>>()).await.unwrap();
            published += 3 * KEYS;
            wait::until("the backlog to shrink", PATIENCE, || async {
                let backlog = i64::from(published) - world.count("select count(*) from effect").await;
                if backlog <= i64::from(3 * KEYS) { Ok(()) } else { Err(backlog) }
            })
            .await
            .unwrap();
        }
        i64::from(published)
    };
    let (published, kept) = tokio::join!(load, async { (faults.await, is_over.store(true, Ordering::Relaxed)).0 });
    world.until_count("select count(*) from effect", published).await;
    publisher.stop().await.unwrap();
    (published, kept)
}

/// Asserts that the effects of each key were committed in order, and none twice.
pub(super) async fn assert_in_order(world: &World) {
    let overtaken = "select count(*) from (select n, lag(n) over (partition by key order by position) from effect) e
                     where n <= lag";
    assert_eq!(world.count(overtaken).await, 0);
}

async fn until_progress(subscriber: &AnswerOpened) {
    until_entered(subscriber, subscriber.entries().len() + 20).await;
}

/// Waits until this many replicas have announced equal shares of the 64 buckets.
pub(super) async fn until_shared_by(replicas: usize, announcements: &mut async_nats::Subscriber) {
    let mut shares = std::collections::HashSet::new();
    let all_announced = async {
        while shares.len() < replicas {
            let announced: Value =
                serde_json::from_slice(&announcements.next().await.unwrap().payload).unwrap_or_default();
            shares.extend(announced["held"].as_u64().filter(|held| held.count_ones() as usize == 64 / replicas));
        }
    };
    tokio::time::timeout(PATIENCE, all_announced).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scaling_from_one_replica_to_four_and_back_keeps_order_and_uses_no_attempt() {
    let world = World::declared(&stream(), &ordered()).await;
    let subscribers = [slow(), slow(), slow(), slow()];
    let (events, mut replicas) = under_load(&world, async {
        let mut replicas = Vec::new();
        for subscriber in &subscribers {
            let replica = Running::start(service().subscribe(subscriber.clone()), without_relay(&world));
            replicas.push(replica.await.unwrap());
            until_entered(subscriber, 20).await;
        }
        while replicas.len() > 1 {
            replicas.remove(0).stop().await.unwrap();
            until_progress(&subscribers[3]).await;
        }
        replicas
    })
    .await;
    assert_one_effect_each(&world, events).await;
    assert_in_order(&world).await;
    for (replica, subscriber) in subscribers.iter().enumerate() {
        let mut counted = subscriber.runs();
        counted.retain(|(_, attempt)| *attempt > 1);
        assert_eq!(counted, [], "events and their attempts in replica {replica}");
    }
    replicas.remove(0).stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn order_holds_when_a_replica_crashes_and_the_broker_restarts() {
    // A small limit on requests, as a hosted NATS may impose.
    let mut limited = ordered();
    limited["max_batch"] = json!(10);
    // The crash loses acknowledgements, and only their redelivery frees the window.
    limited["ack_wait"] = durable()["ack_wait"].clone();
    let world = World::declared(&stream(), &limited).await;
    let subscribers = [slow(), slow(), slow()];
    let (_, replicas) = under_load(&world, async {
        let mut replicas = Vec::new();
        for subscriber in &subscribers {
            replicas.push(Replica::start(service().subscribe(subscriber.clone()), without_relay(&world)).await);
            until_entered(subscriber, 20).await;
        }
        replicas.remove(0).crash();
        until_entered(&subscribers[2], subscribers[2].entries().len() + 150).await;
        world.nats.kill9().await;
        world.nats.restart().await.unwrap();
        until_entered(&subscribers[2], subscribers[2].entries().len() + 100).await;
        replicas
    })
    .await;
    assert_in_order(&world).await;
    drop(replicas);
}

/// A replica of an earlier release pulls like this client.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_delivery_that_went_elsewhere_is_read_from_the_stream_before_later_ones() {
    let world = World::declared(&stream(), &ordered()).await;
    let subscriber = slow();
    let running = world.run(service().subscribe(subscriber.clone())).await;
    let client = world.nats.admin().await.unwrap();
    let mut elsewhere = client.subscribe("elsewhere").await.unwrap();
    under_load(&world, async {
        for _ in 0..3 {
            until_progress(&subscriber).await;
            client.publish_with_reply("$JS.API.CONSUMER.MSG.NEXT.EVT.probe", "elsewhere", "1".into()).await.unwrap();
            tokio::time::timeout(PATIENCE, elsewhere.next()).await.unwrap();
        }
        until_progress(&subscriber).await;
    })
    .await;
    assert_in_order(&world).await;
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failing_event_changes_owner_with_its_attempts_and_ahead_of_its_key() {
    let world = World::declared(&stream(), &ordered()).await;
    let failing = AnswerOpened::script(|_| Act::Fail("in this build")).waiting(Duration::from_secs(200));
    let old = world.run(service().subscribe(failing.clone())).await;
    let events: Vec<_> = (0..2 * KEYS).map(opened).collect();
    old.publish(&events).await.unwrap();
    world.until_count("select count(*) from mesh.delivery_attempt", KEYS.into()).await;

    let fixed = AnswerOpened::always();
    let new = world.run(service().subscribe(fixed.clone())).await;
    until_entered(&fixed, 1).await;
    old.stop().await.unwrap();
    world.until_count("select count(*) from effect", (2 * KEYS).into()).await;
    assert_one_effect_each(&world, (2 * KEYS).into()).await;
    assert_in_order(&world).await;
    let mut miscounted = fixed.entries();
    miscounted.retain(|entry| entry.attempt != if entry.n < KEYS { 2 } else { 1 });
    assert!(miscounted.is_empty(), "{miscounted:?}, after {:?}", failing.entries());
    new.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn attempts_survive_a_crash_and_a_handover_of_unread_buckets() {
    let world = World::declared(&stream(), &ordered()).await;
    let failing = AnswerOpened::script(|_| Act::Fail("in this build")).waiting(Duration::from_secs(200));
    let old = Replica::start(service().subscribe(failing), world.config()).await;
    let publisher = world.run(service()).await;
    publisher.publish(&(0..KEYS).map(opened).collect::<Vec<_>>()).await.unwrap();
    world.until_count("select count(*) from mesh.delivery_attempt", KEYS.into()).await;
    old.crash();

    // Reading a bucket needs the inbox, so the first replica has read none when the second takes half of them.
    let mut lock = world.pool().begin().await.unwrap();
    sqlx::raw_sql("lock table mesh.inbox").execute(&mut *lock).await.unwrap();
    let mut announcements = world.nats.admin().await.unwrap().subscribe("mesh.replicas.probe").await.unwrap();
    let fixed = AnswerOpened::always();
    let first = world.run(service().subscribe(fixed.clone())).await;
    until_shared_by(1, &mut announcements).await;
    let second = world.run(service().subscribe(fixed.clone())).await;
    until_shared_by(2, &mut announcements).await;
    lock.rollback().await.unwrap();

    world.until_count("select count(*) from effect", KEYS.into()).await;
    let attempts: Vec<_> = fixed.entries().iter().map(|entry| entry.attempt).collect();
    assert_eq!(attempts, [2; KEYS as usize]);
    for running in [publisher, first, second] {
        running.stop().await.unwrap();
    }
}

struct CutOff;

impl Subscriber for CutOff {
    type Event = Opened;
    const NAME: &'static str = AnswerOpened::NAME;

    async fn handle(&self, _: &mut Tx, _: Received<Opened>) -> Result<Handled, Failure> {
        Err(Failure::Outage(anyhow::anyhow!("no route")))
    }

    async fn probe(&self) -> anyhow::Result<()> {
        anyhow::bail!("no route")
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_cannot_reach_a_dependency_leaves_its_keys_to_another() {
    let world = World::declared(&stream(), &ordered()).await;
    let cut_off = world.run(service().subscribe(CutOff)).await;
    cut_off.publish(&(0..2 * KEYS).map(opened).collect::<Vec<_>>()).await.unwrap();
    let healthy = world.run(service().subscribe(AnswerOpened::always())).await;
    world.until_count("select count(*) from effect", (2 * KEYS).into()).await;
    assert_in_order(&world).await;
    cut_off.stop().await.unwrap();
    healthy.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_service_changes_to_order_across_replicas_under_load() {
    let world = World::start().await;
    let sluggish = || service().subscribe(AnswerOpened::script(|_| Act::Linger(Duration::from_millis(200))));
    let replicas = [world.run(sluggish()).await, world.run(sluggish()).await];
    let mut announcements = world.nats.admin().await.unwrap().subscribe("mesh.replicas.probe").await.unwrap();
    let (events, ()) = under_load(&world, async {
        world.until_count("select least(count(*), 20) from effect", 20).await;
        turn_on(&world).await;
        until_shared_by(2, &mut announcements).await;
    })
    .await;
    assert_one_effect_each(&world, events).await;
    for replica in replicas {
        replica.stop().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_nats_user_without_the_permission_keeps_working() {
    let user = NatsUser::new(SERVICE).publish(["evt.>", "$JS.>", "mesh.wake.probe"]).subscribe([">"]);
    let world = World::with(NatsOptions::new().users([user])).await;
    turn_on(&world).await;
    let running = world.run(service().subscribe(AnswerOpened::always())).await;
    running.publish(&[opened(1)]).await.unwrap();
    world.until_count("select count(*) from effect", 1).await;
    running.stop().await.unwrap();
}
