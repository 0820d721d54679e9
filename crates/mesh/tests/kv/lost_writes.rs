//! The broker comes back without what a handler wrote to a bucket, before that handler's end is recorded: it runs again.

use mesh::testing::RunningKv;
use mesh::{Failure, Handled, Kv, Lifetime, Received, Service, Subscriber};
use serde_json::{Value, json};
use testkit::StoreCopy;
use tokio::sync::watch;
use uuid::Uuid;

use crate::probe::{Happened, SERVICE, fact};
use crate::world::{World, bucket, dead, inbox};

/// The number of a fact whose handler writes once more before it returns.
const TWICE: u32 = 2;

/// Remembers each fact in a bucket, and returns when the test says so.
struct Remember {
    written: watch::Sender<u32>,
    go_on: watch::Receiver<bool>,
}

impl Subscriber<Kv> for Remember {
    type Event = Happened;
    const NAME: &'static str = "send-note";

    async fn handle(&self, kv: &mut Kv, received: Received<Happened>) -> Result<Handled, Failure> {
        let (memory, key) = (kv.bucket("memory"), received.event.id.to_string());
        let known = memory.get::<u32>(&key).await?.map_or(0, |found| found.revision);
        let revision = memory.update(&key, &received.event.n, known, Lifetime::OfBucket).await?;
        self.written.send_modify(|written| *written += 1);
        drop(self.go_on.clone().wait_for(|told| *told).await);
        if received.event.n == TWICE {
            memory.update(&key, &0, revision, Lifetime::OfBucket).await?;
        }
        Ok(Handled::Effect)
    }
}

/// With the subscriber's bucket, and one fact of this number for the key 1.
async fn world_with_fact(n: u32) -> World {
    let world = World::declared(&[inbox(), dead(), bucket("memory", 0)]).await;
    world.publish(&fact(1, n), Uuid::from_u128(0xF1), "0").await;
    world
}

/// A service with that subscriber; how often it has written; and what lets it return.
pub(crate) async fn remember(world: &World) -> (RunningKv, watch::Receiver<u32>, watch::Sender<bool>) {
    let ((written, writes), (go_on, told)) = (watch::channel(0), watch::channel(false));
    let subscriber = Remember { written, go_on: told };
    let running = world.run(Service::without_database(SERVICE, "test").bucket("memory").subscribe(subscriber)).await;
    (running, writes, go_on)
}

/// The same when it has written once and waits.
async fn remembering(world: &World) -> (RunningKv, watch::Receiver<u32>, watch::Sender<bool>) {
    let (running, mut writes, go_on) = remember(world).await;
    writes.wait_for(|written| *written == 1).await.unwrap();
    (running, writes, go_on)
}

/// Each bucket is a stream of its own: one may be lost, and the inbox not.
pub(crate) async fn lose_memory(world: &World) {
    world.jetstream().await.delete_stream("KV_memory_probe").await.unwrap();
}

pub(crate) async fn declare_memory(world: &World) {
    let _: Value =
        world.jetstream().await.request("STREAM.CREATE.KV_memory_probe", &bucket("memory", 0)).await.unwrap();
}

/// Its record cannot be written; when the server is back, it has forgotten what the handler wrote.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_whose_writes_were_lost_runs_again() {
    let world = world_with_fact(7).await;
    let before = StoreCopy::take(&world.nats).await.unwrap();
    world.nats.restart().await.unwrap();
    let (running, writes, go_on) = remembering(&world).await;
    before.put_back(&world.nats).await.unwrap();
    go_on.send_replace(true);
    world.nats.restart().await.unwrap();
    world.until_acknowledged().await;
    let key = Uuid::from_u128(1).to_string();
    assert_eq!(world.entries("memory_probe").await, [(key, json!(7))]);
    assert_eq!(*writes.borrow(), 2);
    running.stop().await.unwrap();
}

/// Revisions are given out anew after a loss: a later one does not say that the handler's was ever there.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_whose_writes_were_lost_runs_again_although_another_has_written_the_key_since() {
    let world = world_with_fact(7).await;
    let before = StoreCopy::take(&world.nats).await.unwrap();
    world.nats.restart().await.unwrap();
    let (running, _, go_on) = remembering(&world).await;
    before.put_back(&world.nats).await.unwrap();
    world.nats.restart().await.unwrap();
    let key = Uuid::from_u128(1).to_string();
    world.put("memory_probe", &key, &json!(8)).await;
    world.put("memory_probe", &key, &json!(9)).await;
    go_on.send_replace(true);
    world.until_acknowledged().await;
    assert_eq!(world.entries("memory_probe").await, [(key, json!(7))]);
    running.stop().await.unwrap();
}

/// The claim is there, and the key has a revision like the handler's, with the same value: all but the write itself says that it is held.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_whose_writes_were_lost_runs_again_although_its_claim_is_kept_and_another_has_written_the_same() {
    let world = world_with_fact(7).await;
    let (running, writes, go_on) = remembering(&world).await;
    lose_memory(&world).await;
    declare_memory(&world).await;
    world.put("memory_probe", &Uuid::from_u128(1).to_string(), &json!(7)).await;
    world.nats.kill9().await;
    go_on.send_replace(true);
    world.nats.restart().await.unwrap();
    world.until_acknowledged().await;
    assert_eq!(*writes.borrow(), 2);
    running.stop().await.unwrap();
}

/// The price of the tests above is not paid for a mere restart.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_whose_writes_have_outlived_a_restart_does_not_run_again() {
    let world = world_with_fact(7).await;
    let (running, writes, go_on) = remembering(&world).await;
    world.nats.kill9().await;
    go_on.send_replace(true);
    world.nats.restart().await.unwrap();
    world.until_acknowledged().await;
    assert_eq!(*writes.borrow(), 1);
    running.stop().await.unwrap();
}

/// The revision that the handler knows is that of somebody else's write by now, which it has never read.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_whose_write_was_lost_does_not_go_on_over_what_has_its_revision() {
    let world = world_with_fact(TWICE).await;
    let (running, writes, go_on) = remembering(&world).await;
    lose_memory(&world).await;
    declare_memory(&world).await;
    world.put("memory_probe", &Uuid::from_u128(1).to_string(), &json!(8)).await;
    world.nats.restart().await.unwrap();
    go_on.send_replace(true);
    world.until_acknowledged().await;
    assert_eq!(*writes.borrow(), 2);
    running.stop().await.unwrap();
}
