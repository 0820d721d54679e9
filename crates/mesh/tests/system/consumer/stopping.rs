//! On a graceful shutdown, in-flight deliveries are finished or returned to the broker, and the next replica continues at once.

use std::time::Duration;

use sagamesh::{Failure, Handled, Received, Subscriber, Tx};
use sagamesh_testkit::wait::elapse;
use sagamesh_testkit::{Postgres, PostgresOptions, wait};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::Instant;
use uuid::Uuid;

use super::faults::until_entered;
use crate::expiry::{expire_ack_wait, expire_relay_leases};
use crate::fixtures::readiness::until_trouble;
use crate::probe::{Act, AnswerOpened, Opened, SERVICE, opened, service};
use crate::world::{PATIENCE, World, durable, stream, until_open};

/// The scripted subscriber, with a transaction for each event.
struct Alone(AnswerOpened);

impl Subscriber for Alone {
    type Event = Opened;
    const NAME: &'static str = AnswerOpened::NAME;
    const SHARES_TRANSACTIONS: bool = false;

    async fn handle(&self, tx: &mut Tx, received: Received<Opened>) -> Result<Handled, Failure> {
        self.0.handle(tx, received).await
    }
}

/// A replica reruns a shared transaction that has waited too long for a lock. So only the replicas that share none can show
/// that no handler ran twice within them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarts_under_load_lose_repeat_and_delay_nothing() {
    const REPLICAS: u32 = 5;
    const EVENTS_EACH: u32 = 120;
    // A message that is neither acknowledged nor returned would block its key for longer than the test's timeout.
    let mut slow = durable();
    slow["ack_wait"] = json!(600_000_000_000_u64);
    let world = World::declared(&stream(), &slow).await;
    let writer = world.writer().await;
    let mut entered = Vec::new();
    for replica in 1..=REPLICAS {
        let numbers = (replica - 1) * EVENTS_EACH..replica * EVENTS_EACH;
        writer.publish(&Vec::from_iter(numbers.map(|n| opened(u128::from(n % 90) + 1, n)))).await.unwrap();
        let subscriber = AnswerOpened::script(|_| Act::Linger(Duration::from_millis(2)));
        let shares = replica % 2 == 1;
        let service = if shares {
            service().subscribe(subscriber.clone())
        } else {
            service().subscribe(Alone(subscriber.clone()))
        };
        let running = world.run(service).await;
        until_entered(&subscriber, 30).await;
        if replica == REPLICAS {
            world.until_count("select count(*) from effect", (REPLICAS * EVENTS_EACH).into()).await;
        }
        running.stop().await.unwrap();
        assert_eq!(
            world.count("select count(owner) from mesh.outbox_lease").await,
            0,
            "the next would wait for a lease"
        );
        let mut runs: Vec<u32> = subscriber.entries().iter().map(|entry| entry.n).collect();
        if shares {
            // A stall rolls a handler back in its batch, and the next replica may be the one to run it alone.
            let committed: Vec<i64> = sqlx::query_scalar("select n from effect").fetch_all(world.pool()).await.unwrap();
            runs.retain(|n| committed.contains(&i64::from(*n)));
            runs.sort_unstable();
            runs.dedup();
        }
        entered.extend(runs);
    }
    entered.sort_unstable();
    assert_eq!(entered, Vec::from_iter(0..REPLICAS * EVENTS_EACH), "no handler ran twice for an event");
    assert_eq!(world.count("select count(distinct n) from effect").await, i64::from(REPLICAS * EVENTS_EACH));
    assert_eq!(world.count("select count(*) from mesh.dead_letter").await, 0);
    writer.stop().await.unwrap();
}

/// Undeliverable relay hints and operational reports must not hold up the shutdown: a stop fails at the drain's deadline.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_stops_in_time_during_a_nats_outage_and_loses_nothing() {
    let world = World::start().await;
    let subscriber = AnswerOpened::script(|received| match received.attempt {
        1 => Act::Fail("waits in its lane"),
        _ => Act::Answer,
    })
    .waiting(Duration::from_secs(60));
    let running = world.run(service().subscribe(subscriber.clone())).await;
    let event = |n: u32| opened(u128::from(n) + 1, n);
    running.publish(&(0..40).map(event).collect::<Vec<_>>()).await.unwrap();
    until_entered(&subscriber, 40).await;
    world.nats.kill9().await;
    for n in 40..340 {
        running.publish(&[event(n)]).await.unwrap();
    }
    running.stop().await.unwrap();

    // The next replica starts without NATS.
    let running = world.run(service().subscribe(AnswerOpened::always())).await;
    world.nats.restart().await.unwrap();
    world.until_count("select count(*) from effect", 340).await;
    world.until_published().await;
    assert_eq!(world.count("select count(*) from mesh.dead_letter").await, 0);
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_stops_in_time_during_a_database_outage_and_loses_nothing() {
    let postgres = Postgres::start(PostgresOptions::new().without_fsync()).await.unwrap();
    let world = World::on(&postgres).await;
    let subscriber = AnswerOpened::script(|_| Act::Linger(Duration::from_millis(20)));
    let running = world.run(service().subscribe(subscriber.clone())).await;
    let events: Vec<Opened> = (0..200).map(|n| Opened { id: Uuid::from_u128(u128::from(n) + 1), n }).collect();
    running.publish(&events).await.unwrap();
    until_entered(&subscriber, 40).await;
    postgres.kill9().await;
    running.stop().await.unwrap();
    postgres.restart().await.unwrap();
    expire_relay_leases(world.pool()).await;
    expire_ack_wait(&world.jetstream().await).await;

    let running = world.run(service().subscribe(AnswerOpened::always())).await;
    wait::until("all effects", PATIENCE, || async {
        match sqlx::query_scalar::<_, i64>("select count(*) from effect").fetch_one(world.pool()).await {
            Ok(200) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await
    .unwrap();
    assert_eq!(world.count("select count(distinct n) from effect").await, 200);
    assert_eq!(world.count("select count(*) from mesh.dead_letter").await, 0);
    running.stop().await.unwrap();
}

/// The broker would deliver newer events of the key while an older one waits for its redelivery.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_event_failing_at_shutdown_stays_ahead_of_later_events_of_its_key() {
    let world = World::start().await;
    let failing =
        AnswerOpened::script(|received| if received.event.n == 1 { Act::Fail("not yet") } else { Act::Answer })
            .waiting(Duration::from_secs(60));
    let stopping = world.run(service().subscribe(failing.clone())).await;
    // So few keys that each event is handled alone, with no rerun of a batch.
    let keys = || (1..=8).map(Uuid::from_u128);
    let events = |n: u32| keys().map(move |id| Opened { id, n });
    stopping.publish(&events(1).chain(events(2)).collect::<Vec<_>>()).await.unwrap();
    until_entered(&failing, 8).await;
    // The remaining replica is already pulling when the other one stops.
    let fixed = AnswerOpened::always();
    let running = world.run(service().subscribe(fixed.clone())).await;
    until_trouble(&running, "").await;
    stopping.stop().await.unwrap();
    running.publish(&events(3).collect::<Vec<_>>()).await.unwrap();

    world.until_count("select count(*) from effect", 24).await;
    running.stop().await.unwrap();
    let entries = fixed.entries();
    for key in keys() {
        let order: Vec<u32> = entries.iter().filter(|entry| entry.key == key).map(|entry| entry.n).collect();
        assert_eq!(order, [1, 2, 3], "{key}");
    }
    assert_eq!(world.count("select count(*) from mesh.dead_letter").await, 0);
}

/// If it were returned at once, another replica would handle it before the running handler finishes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_event_queued_behind_a_running_handler_is_returned_after_it_ends() {
    let world = World::start().await;
    let (release, released) = watch::channel(false);
    let slow = AnswerOpened::script(
        move |received| if received.event.n == 1 { Act::Wait(released.clone()) } else { Act::Answer },
    );
    let stopping = world.run(service().subscribe(slow.clone())).await;
    let key = Uuid::from_u128(1);
    stopping.publish(&[Opened { id: key, n: 1 }, Opened { id: key, n: 2 }]).await.unwrap();
    until_entered(&slow, 1).await;
    world.until_published().await;
    until_open(&world.jetstream().await, 2).await;
    let other = AnswerOpened::always();
    let running = world.run(service().subscribe(other.clone())).await;
    until_trouble(&running, "").await;
    let meanwhile = async {
        elapse(Duration::from_secs(2)).await;
        assert_eq!(other.runs(), [], "the second event was handled while the first one ran");
        release.send_replace(true);
    };
    tokio::join!(stopping.stop(), meanwhile).0.unwrap();
    world.until_count("select count(*) from effect", 2).await;
    assert_eq!((slow.entries().len(), other.entries().len()), (1, 1));
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stop_in_steady_traffic_sends_the_acknowledgements_that_wait() {
    // The last handler's own event could arrive during the stop, and would be returned to the broker.
    let mut only_opened = durable();
    only_opened["filter_subject"] = json!("evt.probe.opened.>");
    let world = World::declared(&stream(), &only_opened).await;
    let subscriber = AnswerOpened::always();
    let running = world.run(service().subscribe(subscriber.clone())).await;
    let begun = Instant::now();
    let mut n = 0;
    // Acknowledgements are batched after a second of traffic.
    while begun.elapsed() < Duration::from_secs(2) {
        n += 1;
        running.publish(&[Opened { id: Uuid::from_u128(n.into()), n }]).await.unwrap();
        until_entered(&subscriber, n as usize).await;
    }
    running.stop().await.unwrap();
    let stream = world.jetstream().await.get_stream_no_info(sagamesh::STREAM).await.unwrap();
    wait::until("the last acknowledgements", PATIENCE, || async {
        let open = stream.consumer_info(SERVICE).await.unwrap().num_ack_pending;
        if open == 0 { Ok(()) } else { Err(format!("{open} are missing")) }
    })
    .await
    .unwrap();
}
