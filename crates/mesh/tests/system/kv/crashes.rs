//! When a process crashes during a delivery, the attempt is counted and the delivery is repeated under the same id.

use sagamesh_testkit::wait::elapse;
use serde_json::json;
use uuid::Uuid;

use super::claims::{doom_with_short_claims, run_with_short_claims};
use crate::crash::Replica;
use crate::expiry::expire_ack_wait;
use crate::fixtures::kv::probe::script;
use crate::fixtures::kv::world::{KvWorld, TWO_POLLS};
use crate::probe::{Act, opened};

const FIRST: Uuid = Uuid::from_u128(0xF1);

/// Crashes the only replica, and has its messages redelivered.
async fn crash(world: &KvWorld, replica: Replica) {
    replica.crash();
    expire_ack_wait(&world.jetstream().await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crash_between_the_effect_and_its_record_repeats_the_effect_under_the_same_id() {
    let world = KvWorld::start().await;
    let subscriber = script(|_| Act::Hang);
    let replica = doom_with_short_claims(&world, subscriber.clone()).await;
    world.publish(&opened(1, 0), FIRST, "1").await;
    subscriber.until(1).await;
    assert_eq!(world.entry(FIRST).await["state"], json!("claimed"));
    crash(&world, replica).await;
    let running = run_with_short_claims(&world, subscriber.then(|_| Act::Answer)).await;
    world.until_acknowledged().await;
    let notes: Vec<_> = subscriber.entries().iter().map(|note| (note.event_id, note.attempt)).collect();
    assert_eq!(notes, [(FIRST, 1), (FIRST, 2)], "repeated with the same id and the next attempt number");
    assert_eq!(world.entry(FIRST).await["state"], json!("settled"));
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_event_that_always_crashes_the_process_exhausts_its_retries() {
    let world = KvWorld::start().await;
    let subscriber = script(|_| Act::Hang);
    world.publish(&opened(1, 0), FIRST, "1").await;
    for executions in 1..=3 {
        let replica = doom_with_short_claims(&world, subscriber.clone()).await;
        subscriber.until(executions).await;
        crash(&world, replica).await;
    }
    let running = run_with_short_claims(&world, subscriber.clone()).await;
    world.until_acknowledged().await;
    assert_eq!(subscriber.entries().len(), 3, "the policy allows three");
    assert_eq!(world.letters().await[0]["reason"], json!("attempts_exhausted"));
    running.stop().await.unwrap();
}

/// After two crashes, either event could be the cause. The third attempt runs alone, so only that event is charged for it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_event_waiting_behind_a_crashing_one_keeps_its_attempts() {
    let world = KvWorld::start().await;
    let subscriber = script(|_| Act::Hang);
    world.publish(&opened(1, 0), FIRST, "1").await;
    world.publish(&opened(2, 0), Uuid::from_u128(0xF2), "2").await;
    for notes in [2, 4] {
        let doomed = doom_with_short_claims(&world, subscriber.clone()).await;
        subscriber.until(notes).await;
        crash(&world, doomed).await;
    }
    let doomed = doom_with_short_claims(&world, subscriber.clone()).await;
    subscriber.until(5).await;
    elapse(TWO_POLLS).await;
    crash(&world, doomed).await;

    let running = run_with_short_claims(&world, subscriber.then(|_| Act::Answer)).await;
    world.until_acknowledged().await;
    let attempts: Vec<u32> = subscriber.entries().iter().map(|note| note.attempt).collect();
    assert_eq!(attempts, [1, 1, 2, 2, 3, 3]);
    let exhausted: Vec<_> = world.letters().await.iter().map(|letter| letter["event_id"].clone()).collect();
    assert_eq!(exhausted, [json!(subscriber.entries()[4].event_id)]);
    running.stop().await.unwrap();
}
