//! On a graceful shutdown, in-flight deliveries are finished or returned to the broker, and the next replica continues at once.

use std::collections::HashSet;
use std::time::Duration;

use serde_json::json;
use testkit::{Postgres, PostgresOptions, wait};
use tokio::time::Instant;
use uuid::Uuid;

use super::durable::until_trouble;
use super::faults::until_entered;
use crate::probe::{Act, AnswerOpened, Opened, SERVICE, service};
use crate::world::{PATIENCE, World, durable, stream};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarts_under_load_lose_repeat_and_delay_nothing() {
    const EVENTS: u32 = 2_000;
    // A message that is neither acknowledged nor returned would block its key for longer than the test's timeout.
    let mut slow = durable();
    slow["ack_wait"] = json!(120_000_000_000_u64);
    let world = World::declared(&stream(), &slow).await;
    let writer = world.writer().await;
    let events: Vec<Opened> = (0..EVENTS).map(|n| Opened { id: Uuid::from_u128(u128::from(n % 300) + 1), n }).collect();
    for chunk in events.chunks(500) {
        writer.publish(chunk).await.unwrap();
    }
    // A replica reruns a batch that has waited too long for a lock, so each replica counts an event once.
    let events_of = |replica: &AnswerOpened| replica.entries().iter().map(|it| it.n).collect::<HashSet<_>>().len();
    let mut entered = 0;
    for _ in 0..6 {
        let subscriber = AnswerOpened::script(|_| Act::Linger(Duration::from_millis(2)));
        let running = world.run(service().subscribe(subscriber.clone())).await;
        let started = Instant::now();
        until_entered(&subscriber, 1).await;
        // A lease that was not handed over would last nine seconds.
        assert!(started.elapsed() < Duration::from_secs(5), "the first event after {:?}", started.elapsed());
        until_entered(&subscriber, 150).await;
        running.stop().await.unwrap();
        entered += events_of(&subscriber);
    }
    let subscriber = AnswerOpened::always();
    let running = world.run(service().subscribe(subscriber.clone())).await;
    world.until_count("select count(*) from effect", i64::from(EVENTS)).await;
    entered += events_of(&subscriber);
    assert_eq!(entered, EVENTS as usize, "no event ran again after a restart");
    assert_eq!(world.count("select count(distinct n) from effect").await, i64::from(EVENTS));
    assert_eq!(world.count("select count(*) from mesh.dead_letter").await, 0);
    running.stop().await.unwrap();
    writer.stop().await.unwrap();
}

/// Undeliverable relay hints and operational reports must not delay the shutdown.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_stops_in_time_during_a_nats_outage_and_loses_nothing() {
    let world = World::start().await;
    let subscriber = AnswerOpened::script(|received| match received.attempt {
        1 => Act::Fail("waits in its lane"),
        _ => Act::Answer,
    })
    .waiting(Duration::from_secs(60));
    let running = world.run(service().subscribe(subscriber.clone())).await;
    let opened = |n: u32| Opened { id: Uuid::from_u128(u128::from(n) + 1), n };
    running.publish(&(0..100).map(opened).collect::<Vec<_>>()).await.unwrap();
    until_entered(&subscriber, 100).await;
    world.nats.kill9().await;
    for n in 100..400 {
        running.publish(&[opened(n)]).await.unwrap();
    }
    let stopping = Instant::now();
    running.stop().await.unwrap();
    assert!(stopping.elapsed() < Duration::from_secs(8), "{:?}", stopping.elapsed());

    // The next replica starts without NATS.
    let running = world.run(service().subscribe(AnswerOpened::always())).await;
    world.nats.restart().await.unwrap();
    world.until_count("select count(*) from effect", 400).await;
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
    let events: Vec<Opened> = (0..1_000).map(|n| Opened { id: Uuid::from_u128(u128::from(n) + 1), n }).collect();
    running.publish(&events).await.unwrap();
    until_entered(&subscriber, 100).await;
    postgres.kill9().await;
    let stopping = Instant::now();
    running.stop().await.unwrap();
    assert!(stopping.elapsed() < Duration::from_secs(12), "{:?}", stopping.elapsed());
    postgres.restart().await.unwrap();

    let running = world.run(service().subscribe(AnswerOpened::always())).await;
    wait::until("all effects", PATIENCE, || async {
        match sqlx::query_scalar::<_, i64>("select count(*) from effect").fetch_one(world.pool()).await {
            Ok(1_000) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await
    .unwrap();
    assert_eq!(world.count("select count(distinct n) from effect").await, 1_000);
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
    const LINGERS: Duration = Duration::from_secs(3);
    let world = World::start().await;
    let slow = AnswerOpened::script(|received| if received.event.n == 1 { Act::Linger(LINGERS) } else { Act::Answer });
    let stopping = world.run(service().subscribe(slow.clone())).await;
    let begun = Instant::now();
    let key = Uuid::from_u128(1);
    stopping.publish(&[Opened { id: key, n: 1 }, Opened { id: key, n: 2 }]).await.unwrap();
    until_entered(&slow, 1).await;
    let other = AnswerOpened::always();
    let running = world.run(service().subscribe(other.clone())).await;
    until_trouble(&running, "").await;
    let next = async {
        until_entered(&other, 1).await;
        begun.elapsed()
    };
    let (stopped, next) = tokio::join!(stopping.stop(), next);
    stopped.unwrap();
    assert!(next >= LINGERS, "the second event was handled after {next:?}, while the first one ran");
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
    let (begun, mut n) = (Instant::now(), 0);
    // Acknowledgements are batched after a second of traffic.
    while begun.elapsed() < Duration::from_secs(2) {
        n += 1;
        running.publish(&[Opened { id: Uuid::from_u128(n.into()), n }]).await.unwrap();
        until_entered(&subscriber, n as usize).await;
    }
    running.stop().await.unwrap();
    let stream = world.jetstream().await.get_stream_no_info(mesh::STREAM).await.unwrap();
    wait::until("the last acknowledgements", PATIENCE, || async {
        let open = stream.consumer_info(SERVICE).await.unwrap().num_ack_pending;
        if open == 0 { Ok(()) } else { Err(format!("{open} are missing")) }
    })
    .await
    .unwrap();
}
