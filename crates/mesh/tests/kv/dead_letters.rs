//! Tests dead-letter operations, requested over NATS as an operator would and run by live replicas.

#[path = "../runtime/dead_letters/asking.rs"]
mod asking;
mod crashes;
mod discard;
mod exact_set;
mod explain;
mod failing;
mod paced;
mod redrive;
mod release;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mesh::testing::RunningKv;
use serde_json::{Value, json};
use testkit::wait;
use uuid::Uuid;

use crate::probe::{Act, Note, SendNote, happened, service};
use crate::world::{PATIENCE, World};

/// A fault that lasts until the test fixes it.
#[derive(Debug, Clone)]
struct Fault(Arc<AtomicBool>);

impl Fault {
    fn new() -> Self {
        Self(Arc::new(AtomicBool::new(true)))
    }

    fn fix(&self) {
        self.0.store(false, Ordering::SeqCst);
    }

    /// A subscriber that rejects the first event of each key until the fault is fixed.
    fn rejecting(&self) -> SendNote {
        let fault = Arc::clone(&self.0);
        SendNote::script(move |received| match received.event.n {
            1 if fault.load(Ordering::SeqCst) => Act::Reject,
            _ => Act::Done,
        })
    }
}

/// The id of event `n` of a key.
fn id(key: u128, n: u32) -> Uuid {
    Uuid::from_u128(key << 32 | u128::from(n))
}

/// Publishes one event for each `(key, n)`.
async fn publish(world: &World, events: &[(u128, u32)]) {
    for &(key, n) in events {
        world.publish(&happened(key, n), id(key, n), &format!("{key}-{n}")).await;
    }
}

/// Runs the service until these events are handled or dead-lettered.
async fn run_until_kept(world: &World, subscriber: &SendNote, events: &[(u128, u32)], kept: usize) -> RunningKv {
    let running = world.run(service(subscriber.clone())).await;
    publish(world, events).await;
    world.until_acknowledged().await;
    assert_eq!(world.letters().await.len(), kept);
    running
}

/// The event number and attempt of each note from index `from` on.
fn since(subscriber: &SendNote, from: usize) -> Vec<(u32, u32)> {
    subscriber.notes()[from..].iter().map(|Note { n, attempt, .. }| (*n, *attempt)).collect()
}

/// Waits until exactly `expected` dead letters remain.
async fn until_left(world: &World, expected: usize) {
    let left = wait::until("the dead letters", PATIENCE, || async {
        let letters = world.letters().await;
        if letters.len() == expected { Ok(()) } else { Err(json!(letters).to_string()) }
    });
    left.await.unwrap();
}

fn reasons(letters: &[Value]) -> Vec<&str> {
    letters.iter().map(|letter| letter["reason"].as_str().unwrap()).collect()
}
