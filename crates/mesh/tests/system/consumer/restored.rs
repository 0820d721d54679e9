//! After the broker is restored to an older stream, a stale acknowledgement must not settle a message that reuses its sequence.

use std::net::SocketAddr;

use async_nats::jetstream;
use async_nats::jetstream::consumer::PullConsumer;
use envelope::Event;
use futures_util::StreamExt;
use sagamesh::testing::{Running, message};
use sagamesh_testkit::{Direction, Nats, NatsOptions, Proxy, StoreCopy, wait};
use serde::{Deserialize, Serialize};
use serde_json::json;
use uuid::Uuid;

use super::faults::until_entered;
use crate::fixtures::readiness::until_trouble;
use crate::probe::{Act, AnswerOpened, LOCK, Opened, SERVICE, service};
use crate::world;
use crate::world::{PATIENCE, World};

/// A large event without a subscriber, which takes long to send over a slow link.
#[derive(Serialize, Deserialize)]
struct Bulky {
    id: Uuid,
    text: String,
}

impl Event for Bulky {
    const DOMAIN: &'static str = SERVICE;
    const NAME: &'static str = "bulky";
    const MAJOR: u16 = 1;
    const REVISION: u16 = 0;

    fn key(&self) -> String {
        self.id.to_string()
    }
}

async fn open(world: &World, n: u32) {
    let id = Uuid::from_u128(n.into());
    world.publish(&message(&Opened { id, n }, id).unwrap(), &n.to_string()).await;
}

/// Makes the relay send more than a slow link's sockets can buffer, so that later messages queue in the client.
async fn congest(running: &Running, proxy: &Proxy) {
    let events: Vec<_> = (100..300).map(|n| Bulky { id: Uuid::from_u128(n), text: "x".repeat(50_000) }).collect();
    let before = proxy.passed_bytes(Direction::ToServer);
    proxy.throttle(Direction::ToServer, 200_000);
    // On a busy machine, one transaction for all of them would be idle for longer than the database allows.
    for some in events.chunks(10) {
        running.publish(some).await.unwrap();
    }
    wait::until("the first of the large events", PATIENCE, || async {
        if proxy.passed_bytes(Direction::ToServer) - before > 100_000 { Ok(()) } else { Err("not yet") }
    })
    .await
    .unwrap();
}

/// Simulates another replica that receives the next event and crashes without acknowledging it.
async fn receive_and_die(world: &World) {
    let stream = world.jetstream().await.get_stream_no_info(sagamesh::STREAM).await.unwrap();
    let durable: PullConsumer = stream.get_consumer(SERVICE).await.unwrap();
    let mut batch = durable.batch().max_messages(1).expires(PATIENCE).messages().await.unwrap();
    assert_eq!(batch.next().await.unwrap().unwrap().info().unwrap().stream_sequence, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_in_flight_ack_does_not_settle_an_event_that_reuses_its_sequence() {
    let mut durable = world::durable();
    durable["filter_subject"] = json!("evt.probe.opened.>");
    let world = World::declared(&world::stream(), &durable).await;
    let empty = StoreCopy::take(&world.nats).await.unwrap();
    world.nats.restart().await.unwrap();
    let proxy = Proxy::start(world.nats.address()).await.unwrap();
    let config = world::config(&world.database_url, &proxy.through(&world.nats.url()));
    let subscriber = AnswerOpened::script(|_| Act::Lock);
    let running = Running::start(service().subscribe(subscriber.clone()), config).await.unwrap();

    let mut holding = world.pool().begin().await.unwrap();
    sqlx::query(LOCK).execute(&mut *holding).await.unwrap();
    open(&world, 1).await;
    until_entered(&subscriber, 1).await;
    congest(&running, &proxy).await;
    holding.rollback().await.unwrap();
    world.until_count("select count(*) from effect", 1).await;

    proxy.refuse().await;
    empty.put_back(&world.nats).await.unwrap();
    proxy.reset();
    world.nats.restart().await.unwrap();
    open(&world, 2).await;
    receive_and_die(&world).await;
    proxy.heal().await.unwrap();

    // It is redelivered after `ack_wait`, 10 s.
    world.until_count("select count(*) from effect where n = 2", 1).await;
    running.stop().await.unwrap();
}

/// Starts a service that pulls through a proxy, and waits until it has acknowledged an event and its answer.
async fn pulling(world: &World, subscriber: &AnswerOpened) -> (Running, Proxy) {
    let proxy = Proxy::start(world.nats.address()).await.unwrap();
    let config = world::config(&world.database_url, &proxy.through(&world.nats.url()));
    let running = Running::start(service().subscribe(subscriber.clone()), config).await.unwrap();
    open(world, 1).await;
    world.until_acknowledged(2).await;
    assert_eq!(proxy.accepted(), 2, "the main connection, then the one for acknowledgements");
    (running, proxy)
}

/// Routes new connections on the port of `proxy` to `server`, like a load balancer. Existing connections stay open.
async fn divert(proxy: &Proxy, server: SocketAddr) -> Proxy {
    proxy.refuse().await;
    Proxy::start_on(proxy.address().port(), server).await.unwrap()
}

async fn until_accepted(proxy: &Proxy, connections: u64) {
    wait::until("a connection", PATIENCE, || async {
        if proxy.accepted() >= connections { Ok(()) } else { Err(proxy.accepted()) }
    })
    .await
    .unwrap();
}

/// If the pull continued without that connection, every message would be redelivered forever.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pull_is_rebuilt_when_only_its_ack_connection_is_lost() {
    let world = World::start().await;
    let subscriber = AnswerOpened::always();
    let (running, proxy) = pulling(&world, &subscriber).await;

    proxy.reset_after(1);
    open(&world, 2).await;
    world.until_acknowledged(4).await;
    assert_eq!((subscriber.entries().len(), proxy.accepted()), (2, 3));
    running.stop().await.unwrap();
}

/// That server still answers pings and accepts acknowledgements, like a node that is partitioned from its cluster.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pull_is_rebuilt_when_its_ack_server_has_lost_the_consumer() {
    let world = World::start().await;
    let subscriber = AnswerOpened::always();
    let apart = Nats::start(NatsOptions::new()).await.unwrap();
    world::declare_stream(&apart, &world::stream(), &world::durable()).await;
    let (running, proxy) = pulling(&world, &subscriber).await;

    let astray = divert(&proxy, apart.address()).await;
    proxy.reset_after(1);
    until_accepted(&astray, 1).await;
    open(&world, 2).await;
    world.until_count("select count(*) from effect", 2).await;
    astray.refuse().await;
    proxy.heal().await.unwrap();
    jetstream::new(apart.admin().await.unwrap()).delete_stream(sagamesh::STREAM).await.unwrap();

    until_accepted(&proxy, 3).await;
    world.until_acknowledged(4).await;
    assert_eq!(subscriber.entries().len(), 2);
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_an_ack_connection_a_service_is_not_ready_and_does_not_pull() {
    let world = World::start().await;
    let subscriber = AnswerOpened::always();
    let (running, proxy) = pulling(&world, &subscriber).await;

    let silent = divert(&proxy, world.nats.address()).await;
    silent.blackhole(Direction::ToClient);
    proxy.reset_after(1);
    until_accepted(&silent, 1).await;
    open(&world, 2).await;
    until_trouble(&running, "no connection for acknowledgements").await;
    assert_eq!(subscriber.entries().len(), 1);

    silent.heal().await.unwrap();
    world.until_acknowledged(4).await;
    until_trouble(&running, "").await;
    running.stop().await.unwrap();
}
