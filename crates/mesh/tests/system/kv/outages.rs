//! While the broker or a handler's dependency is unavailable, deliveries wait, use no attempts, and repeat no effect.

use sagamesh_testkit::{StoreCopy, wait};
use serde_json::json;
use tokio::sync::watch;
use uuid::Uuid;

use super::claims::run_with_short_claims;
use crate::fixtures::kv::probe::{script, service};
use crate::fixtures::kv::world::KvWorld;
use crate::probe::{Act, SERVICE, opened};
use crate::world::PATIENCE;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_effect_during_a_broker_outage_is_recorded_later_and_not_repeated() {
    let world = KvWorld::start().await;
    let (go_on, released) = watch::channel(false);
    let subscriber = script(move |_| Act::Wait(released.clone()));
    let running = world.run(service(subscriber.clone())).await;
    let ids = [0xF1, 0xF2, 0xF3].map(Uuid::from_u128);
    for (n, id) in ids.into_iter().enumerate() {
        world.publish(&opened(n as u128 + 1, 0), id, &n.to_string()).await;
    }
    subscriber.until(3).await;
    world.nats.kill9().await;
    go_on.send_replace(true);
    world.nats.restart().await.unwrap();
    world.until_acknowledged().await;
    let mut notes: Vec<_> = subscriber.entries().iter().map(|note| (note.event_id, note.attempt)).collect();
    notes.sort_unstable();
    assert_eq!(notes, ids.map(|id| (id, 1)), "one effect each");
    for id in ids {
        let entry = world.entry(id).await;
        assert_eq!((&entry["state"], &entry["attempt"]), (&json!("settled"), &json!(1)));
    }
    assert_eq!(world.letters().await.len(), 0);
    running.stop().await.unwrap();
}

/// The other replica has a copy of the event in flight throughout. If it treated the claim as abandoned, both replicas would
/// run the handler when the outage ends.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_claim_is_not_taken_over_from_a_replica_that_waits_out_an_outage() {
    let world = KvWorld::start().await;
    let (is_back, seen) = watch::channel(false);
    let subscriber = script(move |_| if *seen.borrow() { Act::Answer } else { Act::Outage });
    let replica = || run_with_short_claims(&world, subscriber.clone());
    let replicas = [replica().await, replica().await];
    let id = Uuid::from_u128(0xF1);
    // With this many copies, each replica receives some.
    for copy in 0..40 {
        world.publish(&opened(1, 0), id, &copy.to_string()).await;
    }
    // Tries are at least half a second apart, so 8 of them last twice as long as a claim.
    subscriber.until(8).await;
    is_back.send_replace(true);
    world.until_acknowledged().await;
    assert!(subscriber.entries().iter().all(|note| note.attempt == 1), "{:?}", subscriber.entries());
    for replica in replicas {
        replica.stop().await.unwrap();
    }
}

/// If the first event's ack settled the second, which reuses its sequence, a crash before handling it would lose it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn settling_a_lost_event_does_not_ack_the_one_that_reuses_its_sequence() {
    let world = KvWorld::start().await;
    let empty = StoreCopy::take(&world.nats).await.unwrap();
    world.nats.restart().await.unwrap();
    let [(first, first_ends), (second, second_ends)] = [false; 2].map(watch::channel);
    let ends = [first_ends, second_ends];
    let subscriber = script(move |received| Act::Wait(ends[received.event.n as usize].clone())).patient();
    let running = world.run(service(subscriber.clone())).await;
    world.publish(&opened(1, 0), Uuid::from_u128(0xF1), "1").await;
    subscriber.until(1).await;
    empty.put_back(&world.nats).await.unwrap();
    world.nats.restart().await.unwrap();
    world.publish(&opened(2, 1), Uuid::from_u128(0xF2), "2").await;
    subscriber.until(2).await;

    first.send_replace(true);
    let stream = world.jetstream().await.get_stream_no_info(sagamesh::STREAM).await.unwrap();
    let open = wait::until("the outcome of the first sequence", PATIENCE, || async {
        let durable = stream.consumer_info(SERVICE).await.unwrap();
        match (durable.num_ack_pending, durable.delivered.consumer_sequence) {
            (1, 1) => Err("none"),
            (open, _) => Ok(open),
        }
    });
    assert_eq!(open.await.unwrap(), 1, "the second is still in its handler");
    second.send_replace(true);
    world.until_acknowledged().await;
    running.stop().await.unwrap();
}
