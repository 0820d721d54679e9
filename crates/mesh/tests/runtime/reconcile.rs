//! When the stream loses acknowledged events, reconcile republishes them from the outbox.

mod losses;
mod sites;
mod task;
mod told;
mod window;

use std::collections::HashSet;
use std::time::Duration;

use serde_json::{Value, json};
use testkit::wait;
use uuid::Uuid;

use crate::probe::{Opened, SERVICE};
use crate::world::{PATIENCE, Stored, World};

/// The time within which a lost event must be republished.
const SOON: Duration = Duration::from_secs(30);

/// One event for each round, spread over twenty keys.
fn facts(rounds: std::ops::Range<u32>) -> Vec<Opened> {
    rounds.map(|n| Opened { id: Uuid::from_u128(u128::from(n % 20) + 1), n }).collect()
}

/// Waits until there are this many effects and the outbox is empty.
async fn until_settled(world: &World, effects: i64) {
    world.until_count("select count(*) from effect", effects).await;
    world.until_published().await;
}

/// Waits until the stream holds all of these ids, and returns its messages.
async fn until_stored(world: &World, ids: &HashSet<Uuid>) -> Vec<Stored> {
    wait::until("all events on the stream", SOON, || async {
        let stored = world.stored().await;
        let there: HashSet<Uuid> = stored.iter().map(Stored::id).collect();
        let missing = ids.difference(&there).count();
        if missing == 0 { Ok(stored) } else { Err(format!("{missing} of {} are missing", ids.len())) }
    })
    .await
    .unwrap()
}

fn ids(stored: &[Stored]) -> HashSet<Uuid> {
    stored.iter().map(Stored::id).collect()
}

/// Asserts that no event had its effect twice.
async fn assert_effects_once(world: &World, effects: i64) {
    assert_eq!(world.count("select count(*) from effect").await, effects);
    assert_eq!(world.count("select count(distinct event_id) from effect").await, effects);
}

/// Requests a comparison if `run` is set, else the status of the last one.
async fn ask(world: &World, run: bool) -> Result<Value, String> {
    let client = world.nats.admin().await.unwrap();
    let body = json!({ "run": run }).to_string();
    let answer = client.request(format!("mesh.ctl.{SERVICE}.reconcile"), body.into()).await;
    serde_json::from_slice(&answer.map_err(|error| error.to_string())?.payload).map_err(|error| error.to_string())
}

/// Runs a comparison of the outbox with the stream, and returns its result.
async fn compare(world: &World) -> Value {
    wait::until("an answer", PATIENCE, || ask(world, true)).await.unwrap();
    wait::until("the end of the comparison", PATIENCE, || async {
        let answer = ask(world, false).await?;
        if answer["state"] == "done" { Ok(answer) } else { Err(answer.to_string()) }
    })
    .await
    .unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_publishes_consumes_and_reconciles_in_a_jetstream_domain() {
    let world = World::with(testkit::NatsOptions::new().hub()).await;
    let leaf = world.nats.start_leaf(testkit::NatsOptions::new()).await.unwrap();
    let mut config = world.config();
    config.process.nats_url = format!("{}?domain=hub", leaf.url());
    let service = crate::probe::service().subscribe(crate::probe::AnswerOpened::always());
    let running = mesh::testing::Running::start(service, config).await.unwrap();
    running.publish(&facts(0..20)).await.unwrap();
    until_settled(&world, 20).await;
    world.until_acknowledged(40).await;
    world.jetstream().await.get_stream(mesh::STREAM).await.unwrap().delete_message(3).await.unwrap();
    wait::until("a comparison", PATIENCE, || ask(&world, true)).await.unwrap();
    world.until_count("select count(*) from mesh.outbox where lost_sequence = 3", 1).await;
    running.stop().await.unwrap();
}
