//! How soon a service recovers from an outage of NATS or of its database, and how soon it stops during one.

use std::time::Duration;

use sagamesh::clock::{Clock, System};
use sagamesh::config::Config;
use sagamesh::testing::Running;
use sagamesh_testkit::{Direction, Postgres, PostgresOptions, Proxy, wait};
use tokio::time::{Instant, sleep};

use crate::events;
use crate::probe::{Act, AnswerOpened, service};
use crate::world::{PATIENCE, World, config};

pub(crate) const ANSWERS_SENT: &str = "select count(*) from mesh.outbox_sent where event_type = 'probe.answered.v1'";

/// After an outage this long, a back-off without a cap would pause for longer than any promised time.
const OUTAGE: Duration = Duration::from_secs(60);

/// Servers whose database a service reaches through a proxy.
pub(crate) struct BehindProxy {
    pub(crate) world: World,
    pub(crate) proxy: Proxy,
    postgres: Postgres,
}

impl BehindProxy {
    pub(crate) async fn start() -> Self {
        let postgres = Postgres::start(PostgresOptions::new().without_fsync()).await.unwrap();
        Self { world: World::on(&postgres).await, proxy: Proxy::start(postgres.address()).await.unwrap(), postgres }
    }

    pub(crate) fn config(&self) -> Config {
        config(&self.proxy.through(&self.world.database_url), &self.world.nats.url())
    }

    async fn run(&self, subscriber: AnswerOpened) -> Running {
        Running::start(service().subscribe(subscriber), self.config()).await.unwrap()
    }
}

/// From the return of NATS until the stream has the last of the 700 events that were committed without it.
pub(crate) async fn nats_returns() -> Duration {
    let world = World::start().await;
    let running = world.run(service()).await;
    running.publish(&events(0..20)).await.unwrap();
    world.until_published().await;
    world.nats.term().await.unwrap();
    for first in (20..720).step_by(10) {
        running.publish(&events(first..first + 10)).await.unwrap();
        sleep(OUTAGE / 70).await;
    }

    world.nats.restart().await.unwrap();
    let back = System.now().as_offset();
    world.until_published().await;
    let took = world.stored_at(720).await - back;
    running.stop().await.unwrap();
    // The relay can be done before the server's health check answers.
    took.try_into().unwrap_or_default()
}

/// From the moment that nothing arrives from NATS until the service connects again. The third missed ping is 15 s away at most.
pub(crate) async fn nats_falls_silent() -> Duration {
    let world = World::start().await;
    let proxy = Proxy::start(world.nats.address()).await.unwrap();
    let through = config(&world.database_url, &proxy.through(&world.nats.url()));
    let running = Running::start(service().subscribe(AnswerOpened::always()), through).await.unwrap();
    running.publish(&events(0..20)).await.unwrap();
    world.until_count(ANSWERS_SENT, 20).await;

    let connections = proxy.accepted();
    proxy.blackhole(Direction::ToClient);
    let since = Instant::now();
    let replaced = wait::until("a new connection", PATIENCE, || async {
        if proxy.accepted() > connections { Ok(()) } else { Err("none") }
    });
    replaced.await.unwrap();
    let took = since.elapsed();
    proxy.reset();
    proxy.heal().await.unwrap();
    running.stop().await.unwrap();
    took
}

/// A graceful stop with deliveries that wait for a retry, and with events and reports that cannot be sent.
pub(crate) async fn stop_without_nats() -> Duration {
    let world = World::start().await;
    let subscriber = AnswerOpened::script(|_| Act::Fail("waits for its retry")).waiting(Duration::from_secs(60));
    let running = world.run(service().subscribe(subscriber.clone())).await;
    running.publish(&events(0..100)).await.unwrap();
    subscriber.until(100).await;
    world.nats.kill9().await;
    for event in events(100..400) {
        running.publish(&[event]).await.unwrap();
    }
    time_to_stop(running).await
}

/// From the return of the database until a service commits an event again.
pub(crate) async fn database_returns() -> Duration {
    let servers = BehindProxy::start().await;
    let running = servers.run(AnswerOpened::always()).await;
    running.publish(&events(0..100)).await.unwrap();
    servers.world.until_count(ANSWERS_SENT, 100).await;
    servers.postgres.stop().await.unwrap();
    sleep(OUTAGE).await;

    servers.postgres.restart().await.unwrap();
    let back = Instant::now();
    let committed = wait::until("the database", PATIENCE, || async {
        running.publish(&events(100..101)).await.map_err(|error| format!("{error:#}"))
    });
    committed.await.unwrap();
    let took = back.elapsed();
    running.stop().await.unwrap();
    took
}

/// From the moment that all open connections fall silent, one of them holding a claim, until every event is answered.
pub(crate) async fn database_falls_silent() -> Duration {
    let servers = BehindProxy::start().await;
    let world = &servers.world;
    let lingers = AnswerOpened::script(|received| match (received.event.n, received.attempt) {
        (0, 1) => Act::Linger(Duration::from_secs(2)),
        _ => Act::Answer,
    });
    let running = servers.run(lingers).await;
    let writer = world.writer().await;
    running.publish(&events(0..1)).await.unwrap();
    world.until_count("select count(*) from pg_stat_activity where wait_event = 'PgSleep'", 1).await;

    servers.proxy.forget();
    let since = Instant::now();
    writer.publish(&events(1..21)).await.unwrap();
    world.until_count(ANSWERS_SENT, 21).await;
    let took = since.elapsed();
    running.stop().await.unwrap();
    writer.stop().await.unwrap();
    took
}

/// A graceful stop with handlers in flight and events in the outbox.
pub(crate) async fn stop_without_database() -> Duration {
    let servers = BehindProxy::start().await;
    let subscriber = AnswerOpened::script(|_| Act::Linger(Duration::from_millis(20)));
    let running = servers.run(subscriber.clone()).await;
    running.publish(&events(0..2_000)).await.unwrap();
    subscriber.until(100).await;
    servers.postgres.kill9().await;
    time_to_stop(running).await
}

async fn time_to_stop(running: Running) -> Duration {
    let stopping = Instant::now();
    running.stop().await.unwrap();
    stopping.elapsed()
}
