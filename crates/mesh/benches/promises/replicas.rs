//! How soon one replica continues the work of another.

use std::time::Duration;

use sagamesh::testing::{Running, message};
use sagamesh_testkit::{Direction, wait};
use tokio::time::Instant;
use uuid::Uuid;

use crate::crash::Replica;
use crate::events;
use crate::outages::{ANSWERS_SENT, BehindProxy};
use crate::probe::{Act, AnswerOpened, SERVICE, service};
use crate::world::{PATIENCE, World};

const LEASE_HOLDERS: &str = "select count(distinct owner) from mesh.outbox_lease";

/// From a relay's crash under load until the other relay holds every group. The crash follows a renewal, which is the worst case.
pub(crate) async fn takeover() -> Duration {
    let world = World::start().await;
    let writer = world.writer().await;
    let crashing = Replica::start_relay(service(), world.config()).await;
    world.until_count(LEASE_HOLDERS, 1).await;
    let owner: Uuid = sqlx::query_scalar("select owner from mesh.outbox_relay").fetch_one(world.pool()).await.unwrap();
    let surviving = Running::start_relay(service(), world.config()).await.unwrap();
    world.until_count(LEASE_HOLDERS, 2).await;
    writer.publish(&events(0..1_000)).await.unwrap();
    let lease_end = async || {
        let end = "select max(expires_at) from mesh.outbox_lease where owner = $1";
        sqlx::query_scalar::<_, time::OffsetDateTime>(end).bind(owner).fetch_one(world.pool()).await.unwrap()
    };
    let before = lease_end().await;
    let renewal =
        wait::until("a renewal", PATIENCE, || async { if lease_end().await > before { Ok(()) } else { Err("none") } });
    renewal.await.unwrap();

    crashing.crash();
    let crashed = Instant::now();
    writer.publish(&events(1_000..2_000)).await.unwrap();
    world.until_count(LEASE_HOLDERS, 1).await;
    let took = crashed.elapsed();
    world.until_published().await;
    surviving.stop().await.unwrap();
    writer.stop().await.unwrap();
    took
}

/// The longest that a replica takes from its start to its first event, over six graceful restarts under load.
pub(crate) async fn restart() -> Duration {
    let world = World::start().await;
    let writer = world.writer().await;
    let mut longest = Duration::ZERO;
    for round in 0..6 {
        writer.publish(&events(round * 300..(round + 1) * 300)).await.unwrap();
        let subscriber = AnswerOpened::script(|_| Act::Linger(Duration::from_millis(2)));
        let started = Instant::now();
        let running = world.run(service().subscribe(subscriber.clone())).await;
        subscriber.until(1).await;
        longest = longest.max(started.elapsed());
        subscriber.until(150).await;
        running.stop().await.unwrap();
    }
    writer.stop().await.unwrap();
    longest
}

/// From the moment that a replica loses its database until another has answered the messages that the first had pulled.
pub(crate) async fn partition() -> Duration {
    let servers = BehindProxy::start().await;
    let world = &servers.world;
    let cut_off = Replica::start(service().subscribe(AnswerOpened::always()), servers.config()).await;
    let writer = world.writer().await;
    writer.publish(&events(0..1)).await.unwrap();
    world.until_count(ANSWERS_SENT, 1).await;

    Direction::BOTH.into_iter().for_each(|direction| servers.proxy.blackhole(direction));
    let since = Instant::now();
    for event in events(1..11) {
        world.publish(&message(&event, event.id).unwrap(), &event.id.to_string()).await;
    }
    let stream = world.jetstream().await.get_stream_no_info(sagamesh::STREAM).await.unwrap();
    let pulled = wait::until("the messages to be pulled", PATIENCE, || async {
        let pending = stream.consumer_info(SERVICE).await.unwrap().num_pending;
        if pending == 0 { Ok(()) } else { Err(pending) }
    });
    pulled.await.unwrap();
    let other = world.run(service().subscribe(AnswerOpened::always())).await;
    world.until_count(ANSWERS_SENT, 11).await;
    let took = since.elapsed();
    cut_off.crash();
    other.stop().await.unwrap();
    writer.stop().await.unwrap();
    took
}
