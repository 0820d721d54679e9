//! When a backlog takes longer to handle than `ack_wait`, the messages that wait for a worker are not redelivered.

use std::time::Duration;

use async_nats::jetstream::consumer::PullConsumer;
use futures_util::future::BoxFuture;
use sagamesh::Verdict;
use sagamesh::testing::{HandlerTimeout, Running, TestBed};
use sagamesh_testkit::wait;
use sqlx::postgres::PgPoolOptions;
use uuid::Uuid;

use crate::fixtures::readiness::until_trouble;
use crate::probe::{Act, AnswerOpened, Opened, SERVICE, opened, service};
use crate::world::{PATIENCE, World, count, database};

const EVENTS: u32 = 60;

/// With four workers, handling all events takes longer than the `ack_wait` of ten seconds.
const HANDLING: Duration = Duration::from_secs(1);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_waiting_for_slow_handlers_are_not_redelivered() {
    let world = World::start().await;
    let subscriber = AnswerOpened::script(|_| Act::Linger(HANDLING));
    let mut config = world.config();
    config.process.concurrency = 4;
    let running = Running::start(service().subscribe(subscriber.clone()), config).await.unwrap();
    let events: Vec<_> = (1..=EVENTS).map(|n| Opened { id: Uuid::from_u128(n.into()), n }).collect();
    running.publish(&events).await.unwrap();
    wait::until("all effects", Duration::from_secs(120), || async {
        match world.count("select count(*) from effect").await {
            effects if effects == i64::from(EVENTS) => Ok(()),
            effects => Err(format!("{effects} effects")),
        }
    })
    .await
    .unwrap();

    let stream = world.jetstream().await.get_stream_no_info(sagamesh::STREAM).await.unwrap();
    let consumer: PullConsumer = stream.get_consumer(SERVICE).await.unwrap();
    let delivered = consumer.cached_info().delivered;
    assert_eq!(delivered.consumer_sequence, delivered.stream_sequence, "deliveries, and messages that were delivered");
    // A batch that has waited too long for a lock is rerun as the same attempt. A redelivery would be a second one.
    assert!(subscriber.entries().iter().all(|entry| entry.attempt == 1), "{:?}", subscriber.runs());
    assert_eq!(world.count("select count(distinct n) from effect").await, i64::from(EVENTS));
    running.stop().await.unwrap();
}

#[tokio::test]
async fn the_wait_for_a_connection_uses_no_attempt() {
    const TIMEOUT: Duration = Duration::from_secs(2);
    /// Delays only the connection that a handler's transaction asks for.
    fn late<T: Send + 'static>(output: T) -> BoxFuture<'static, sqlx::Result<T>> {
        Box::pin(async move {
            if HandlerTimeout::current().is_some() {
                wait::elapse(2 * TIMEOUT).await;
            }
            Ok(output)
        })
    }

    let database = database().await;
    let pool = PgPoolOptions::new().after_connect(|_, _| late(())).before_acquire(|_, _| late(true));
    let subscriber = AnswerOpened::always().policy(|policy| policy.timeout = TIMEOUT);
    let bed = TestBed::new(service().subscribe(subscriber), pool.connect_lazy(database.url()).unwrap());
    let begun = std::time::Instant::now();
    assert_eq!(bed.deliver(&opened(1, 1)).await.unwrap()[0].1, Verdict::Handled);
    assert!(begun.elapsed() > TIMEOUT, "the delivery has not waited");
    assert_eq!(count(database.pool(), "select count(*) from mesh.delivery_attempt").await, 0);
}

/// The server serves pull requests round-robin, instead of filling the first request completely.
///
/// A pull request expires after half a second, and a replica that has not yet sent its next one gets nothing. A burst can fall
/// into that gap, so not every burst is shared. All bursts together are smaller than one request's batch, so none is split
/// merely because a request was full.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_share_a_backlog_that_fits_in_one_pull_request() {
    const BURSTS: u32 = 4;
    let world = World::start().await;
    let subscribers = [(); 2].map(|()| AnswerOpened::script(|_| Act::Linger(Duration::from_millis(50))));
    let mut replicas = Vec::new();
    for subscriber in &subscribers {
        let replica = world.run(service().subscribe(subscriber.clone())).await;
        until_trouble(&replica, "").await;
        replicas.push(replica);
    }
    let handled = || subscribers.each_ref().map(|subscriber| subscriber.entries().len());
    let mut smaller_shares = Vec::new();
    for last in (1..=BURSTS).map(|burst| burst * EVENTS) {
        until_asked(&world, replicas.len()).await;
        let before = handled();
        let events: Vec<_> = (last - EVENTS + 1..=last).map(|n| Opened { id: Uuid::from_u128(n.into()), n }).collect();
        replicas[0].publish(&events).await.unwrap();
        world.until_count("select count(*) from effect", last.into()).await;
        let after = handled();
        smaller_shares.push((after[0] - before[0]).min(after[1] - before[1]));
    }
    assert!(smaller_shares.iter().any(|share| *share >= EVENTS as usize / 4), "{smaller_shares:?} of {EVENTS} each");
    for replica in replicas {
        replica.stop().await.unwrap();
    }
}

/// Waits until the server has at least this many pull requests waiting.
async fn until_asked(world: &World, requests: usize) {
    let stream = world.jetstream().await.get_stream_no_info(sagamesh::STREAM).await.unwrap();
    wait::until("requests for messages", PATIENCE, || async {
        let durable: PullConsumer = stream.get_consumer(SERVICE).await.unwrap();
        let waiting = durable.cached_info().num_waiting;
        if waiting >= requests { Ok(()) } else { Err(waiting) }
    })
    .await
    .unwrap();
}
