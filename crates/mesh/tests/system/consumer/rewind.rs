//! A reset of the consumer starts its delivery numbers again, and must not let a later event of a key pass an earlier one.

use std::ops::Range;

use async_nats::jetstream::stream::Stream;
use sagamesh_testkit::wait;
use serde_json::json;

use super::numbered::{KEYS, Record, committed_up_to, publish};
use super::replicas::{ordered, until_shared_by};
use crate::crash::Replica;
use crate::probe::{SERVICE, service};
use crate::world::{PATIENCE, World, stream};

/// It holds three events of each key.
const WINDOW: u64 = 64;
/// The keys of earlier events. They exceed the window, so that the consumer stays behind its old position after the reset.
const HISTORY: Range<u32> = 100..300;

async fn until_delivered(stream: &Stream, sequence: u64) {
    wait::until("deliveries", PATIENCE, || async {
        let delivered = stream.consumer_info(SERVICE).await.unwrap().delivered.stream_sequence;
        if delivered >= sequence { Ok(()) } else { Err(format!("up to {delivered} instead of {sequence}")) }
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rewind_during_a_takeover_keeps_the_order_of_each_key() {
    let mut durable = ordered();
    durable["max_ack_pending"] = json!(WINDOW);
    let world = World::declared(&stream(), &durable).await;
    let jetstream = world.jetstream().await;
    let stream = jetstream.get_stream(sagamesh::STREAM).await.unwrap();
    let first = Replica::start(service().subscribe(Record::Working), world.config()).await;
    publish(&jetstream, HISTORY, 1).await;
    world.until_acknowledged(HISTORY.len() as u64).await;
    let publish_next = async |n: u32| {
        publish(&jetstream, KEYS, n).await;
        until_delivered(&stream, (HISTORY.len() + n as usize * KEYS.len()) as u64).await;
    };

    // Reading a bucket needs the inbox, so the takeover from the first replica lasts as long as this lock.
    let mut lock = world.pool().begin().await.unwrap();
    sqlx::raw_sql("lock table mesh.inbox").execute(&mut *lock).await.unwrap();
    publish_next(1).await;
    first.crash();
    let mut announcements = world.nats.admin().await.unwrap().subscribe("mesh.replicas.probe").await.unwrap();
    let survivor = world.run(service().subscribe(Record::Working)).await;
    let other = Replica::start(service().subscribe(Record::Working), world.config()).await;
    until_shared_by(2, &mut announcements).await;
    publish_next(2).await;

    // Of the other's keys, the survivor gets only the third event before the reset, and reads the first two after it.
    other.crash();
    until_shared_by(1, &mut announcements).await;
    publish_next(3).await;
    stream.reset_consumer(SERVICE, Some(1)).await.unwrap();
    until_delivered(&stream, WINDOW).await;
    lock.rollback().await.unwrap();

    assert_eq!(committed_up_to(world.pool(), 3).await, vec![[1, 2, 3]; KEYS.len()]);
    survivor.stop().await.unwrap();
}
