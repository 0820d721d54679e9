//! When the stream loses acknowledged events, reconcile republishes them from the outbox.

mod losses;
mod task;

use sagamesh_testkit::wait;

use crate::fixtures::reconcile::{ask, events, until_settled};
use crate::world::{PATIENCE, World};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_publishes_consumes_and_reconciles_in_a_jetstream_domain() {
    let world = World::with(sagamesh_testkit::NatsOptions::new().hub()).await;
    let leaf = world.nats.start_leaf(sagamesh_testkit::NatsOptions::new()).await.unwrap();
    let mut config = world.config();
    config.process.nats_url = format!("{}?domain=hub", leaf.url());
    let service = crate::probe::service().subscribe(crate::probe::AnswerOpened::always());
    let running = sagamesh::testing::Running::start(service, config).await.unwrap();
    running.publish(&events(0..20)).await.unwrap();
    until_settled(&world, 20).await;
    world.until_acknowledged(40).await;
    world.jetstream().await.get_stream(sagamesh::STREAM).await.unwrap().delete_message(3).await.unwrap();
    wait::until("a comparison", PATIENCE, || ask(&world, true)).await.unwrap();
    world.until_count("select count(*) from mesh.outbox where lost_sequence = 3", 1).await;
    running.stop().await.unwrap();
}
