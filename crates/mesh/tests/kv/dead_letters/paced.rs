//! Requested retries, pauses and rate limits work without a database too.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use mesh::testing::RunningKv;
use mesh::{Rate, Received};
use serde_json::json;
use tokio::time::Instant;

use super::asking::Operator;
use super::{publish, since, until_left};
use crate::probe::{Act, Happened, SendNote, service};
use crate::world::{PATIENCE, World};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pause_survives_a_restart_and_neither_it_nor_a_requested_retry_uses_an_attempt() {
    let world = World::start().await;
    // The script is called twice for each run of the handler.
    let asked = AtomicU32::new(0);
    let script =
        move |_: &_| if asked.fetch_add(1, Ordering::SeqCst) < 2 { Act::RetryAfter(Duration::ZERO) } else { Act::Done };
    let subscriber = SendNote::script(script).once_within(PATIENCE);
    let (first, operator) = (world.run(service(subscriber.clone())).await, Operator::of(&world).await);
    let request = json!({ "subscriber": "send-note", "who": "kim", "reason": "maintenance" });
    operator.ask("subscriber.pause", request.clone()).await;
    first.stop().await.unwrap();
    let second = world.run(service(subscriber.clone())).await;
    publish(&world, &[(1, 1), (1, 2)]).await;
    world.until_acknowledged().await;
    let rehearsal = operator.ask("dead.rehearse", json!({})).await;
    assert_eq!(rehearsal["letters"][1]["outcome"], "refused", "{rehearsal}");
    assert_eq!(subscriber.notes(), []);

    operator.ask("subscriber.resume", request).await;
    until_left(&world, 0).await;
    assert_eq!(since(&subscriber, 0), [(1, 1), (1, 1), (2, 1)]);
    second.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_share_one_rate_limit() {
    let (world, subscriber) = (World::start().await, SendNote::always().limited(Rate::per_second(10)));
    let replicas = [world.run(service(subscriber.clone())).await, world.run(service(subscriber.clone())).await];
    let begun = Instant::now();
    publish(&world, &Vec::from_iter((1..=25).map(|key| (key, 1)))).await;
    tokio::time::timeout(PATIENCE, subscriber.until(25)).await.unwrap();
    // 24 intervals of 100 ms, less the 10 % that a limit may be off.
    assert!(begun.elapsed() >= Duration::from_millis(2_160), "{:?}", begun.elapsed());
    for replica in replicas {
        replica.stop().await.unwrap();
    }
}

/// More events wait behind the failing one than the consumer's window of 256 holds.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failing_key_with_a_backlog_holds_up_no_other() {
    let world = World::start().await;
    publish(&world, &Vec::from_iter((1..=260).map(|n| (1, n)).chain([(2, 0)]))).await;
    let script = |received: &Received<Happened>| if received.event.n == 1 { Act::Fail("a bug") } else { Act::Done };
    let subscriber = SendNote::script(script).retrying_for_ever();
    let running = world.run(service(subscriber.clone())).await;
    let is_handled = || async { subscriber.notes().iter().any(|note| note.n == 0).then_some(()).ok_or("it waits") };
    testkit::wait::until("the other key", PATIENCE, is_handled).await.unwrap();
    assert!(subscriber.notes().iter().all(|note| note.n <= 1), "nothing passes the failing event");
    running.stop().await.unwrap();
}

#[tokio::test]
async fn fairness_is_refused_without_a_database() {
    #[mesh::subscriber("fair", fairness = mesh::Fairness::among(mesh::ContextKey::<u32>::new("tenant")))]
    async fn fair(_: &mut mesh::Kv, _: Happened) -> Result<mesh::Handled, mesh::Failure> {
        Ok(mesh::Handled::Effect)
    }
    let world = World::start().await;
    let error = RunningKv::start(service(SendNote::always()).subscribe(Fair), world.config()).await.unwrap_err();
    assert!(error.to_string().contains("`fair` asks for fairness"), "{error}");
}
