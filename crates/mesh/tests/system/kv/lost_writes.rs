//! A handler runs again if the broker loses its bucket writes before its delivery is settled.

use sagamesh::testing::RunningKv;
use sagamesh::{Failure, Handled, Kv, Lifetime, Received, Service, Subscriber};
use sagamesh_testkit::StoreCopy;
use serde_json::{Value, json};
use tokio::sync::watch;
use uuid::Uuid;

use crate::fixtures::kv::world::{KvWorld, bucket, dead, inbox};
use crate::probe::{Opened, SERVICE, opened};

/// The event number for which the handler writes a second time before it returns.
const TWICE: u32 = 2;

/// Writes each event to a bucket, and returns when the test releases it.
struct Remember {
    written: watch::Sender<u32>,
    go_on: watch::Receiver<bool>,
}

impl Subscriber<Kv> for Remember {
    type Event = Opened;
    const NAME: &'static str = "send-note";

    async fn handle(&self, kv: &mut Kv, received: Received<Opened>) -> Result<Handled, Failure> {
        let memory = kv.bucket("memory");
        let key = received.event.id.to_string();
        let known = memory.get::<u32>(&key).await?.map_or(0, |found| found.revision);
        let revision = memory.update(&key, &received.event.n, known, Lifetime::OfBucket).await?;
        self.written.send_modify(|written| *written += 1);
        drop(self.go_on.clone().wait_for(|released| *released).await);
        if received.event.n == TWICE {
            memory.update(&key, &0, revision, Lifetime::OfBucket).await?;
        }
        Ok(Handled::Effect)
    }
}

/// A world with the subscriber's bucket, and one published event with number `n` and key 1.
async fn world_with_event(n: u32) -> KvWorld {
    let world = KvWorld::declared(&[inbox(), dead(), bucket("memory", 0)]).await;
    world.publish(&opened(1, n), Uuid::from_u128(0xF1), "0").await;
    world
}

/// Starts a service with `Remember`. Also returns its write count, and a sender that lets the handler return.
pub(crate) async fn remember(world: &KvWorld) -> (RunningKv, watch::Receiver<u32>, watch::Sender<bool>) {
    let (written, writes) = watch::channel(0);
    let (go_on, released) = watch::channel(false);
    let subscriber = Remember { written, go_on: released };
    let running = world.run(Service::without_database(SERVICE, "test").bucket("memory").subscribe(subscriber)).await;
    (running, writes, go_on)
}

/// Like `remember`, and waits until the handler has written once.
async fn remembering(world: &KvWorld) -> (RunningKv, watch::Receiver<u32>, watch::Sender<bool>) {
    let (running, mut writes, go_on) = remember(world).await;
    writes.wait_for(|written| *written == 1).await.unwrap();
    (running, writes, go_on)
}

/// Deletes the handler's bucket. Each bucket is its own stream, so one can be lost while the inbox survives.
pub(crate) async fn lose_memory(world: &KvWorld) {
    world.jetstream().await.delete_stream("KV_memory_probe").await.unwrap();
}

pub(crate) async fn declare_memory(world: &KvWorld) {
    let _: Value =
        world.jetstream().await.request("STREAM.CREATE.KV_memory_probe", &bucket("memory", 0)).await.unwrap();
}

/// The settlement cannot be written, and the server comes back without the handler's write.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_whose_writes_were_lost_runs_again() {
    let world = world_with_event(7).await;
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

/// Revisions are reused after a loss, so a higher revision does not prove that the handler's write survived.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_write_is_detected_although_the_key_was_written_since() {
    let world = world_with_event(7).await;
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

/// The claim survives, and the key has the same revision and value as the handler wrote. Only the write's identity differs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_write_is_detected_despite_an_identical_value_and_revision() {
    let world = world_with_event(7).await;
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

/// A plain restart does not cause the rerun that the tests above require.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_whose_writes_have_outlived_a_restart_does_not_run_again() {
    let world = world_with_event(7).await;
    let (running, writes, go_on) = remembering(&world).await;
    world.nats.kill9().await;
    go_on.send_replace(true);
    world.nats.restart().await.unwrap();
    world.until_acknowledged().await;
    assert_eq!(*writes.borrow(), 1);
    running.stop().await.unwrap();
}

/// The revision that the handler holds now belongs to another writer's value, which the handler has never read.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_does_not_overwrite_a_value_that_reused_its_revision() {
    let world = world_with_event(TWICE).await;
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
