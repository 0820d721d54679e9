//! Tests the relay when a firewall forgets its database connections, and when the server has none left.

use std::time::Duration;

use futures_util::future::try_join_all;
use sagamesh::testing::Running;
use sagamesh_testkit::wait::elapse;
use sagamesh_testkit::{Postgres, PostgresOptions, Proxy, wait};
use sqlx::PgPool;
use uuid::Uuid;

use crate::probe::{Opened, service};
use crate::world::{PATIENCE, World, count};

const SENT: &str = "select count(*) from mesh.outbox_sent";
const RELAY_BACKENDS: &str = "select count(*) from pg_stat_activity where application_name = 'probe relay'";

fn event(n: u32) -> [Opened; 1] {
    [Opened { id: Uuid::from_u128(1), n }]
}

async fn own_server() -> (World, Postgres) {
    let postgres = Postgres::start(PostgresOptions::new().without_fsync()).await.unwrap();
    (World::on(&postgres).await, postgres)
}

/// A process of the smallest size, whose sentinel keeps getting its answers.
#[tokio::test]
async fn a_relay_recovers_when_only_its_own_connections_are_forgotten() {
    let (world, postgres) = own_server().await;
    let firewall = Proxy::start(postgres.address()).await.unwrap();
    let mut config = world.config();
    config.database_url = firewall.through(&world.database_url).parse().unwrap();
    config.database_connections_max = 3;
    config.process.concurrency = 1;
    let running = Running::start(service(), config).await.unwrap();
    running.publish(&event(0)).await.unwrap();
    world.until_count(SENT, 1).await;

    let ports = "select client_port from pg_stat_activity where application_name = 'probe relay'";
    let ports: Vec<i32> = sqlx::query_scalar(ports).fetch_all(world.pool()).await.unwrap();
    assert_ne!(ports, [0; 0]);
    for port in ports {
        firewall.forget_port(u16::try_from(port).unwrap());
    }
    running.publish(&event(1)).await.unwrap();

    world.until_count(SENT, 2).await;
    // The lease keeper may be waiting on another of those connections.
    sqlx::query("delete from mesh.outbox_relay").execute(world.pool()).await.unwrap();
    world.until_count("select count(*) from mesh.outbox_relay", 1).await;
    running.stop().await.unwrap();
}

/// The server is working on these statements, so they are not lost, although they are overdue.
#[tokio::test]
async fn a_relay_that_waits_long_for_a_lock_keeps_its_connection() {
    let (world, _postgres) = own_server().await;
    let running = world.run(service()).await;
    // The first renewal has a second statement, which the lock would stop instead.
    world.until_count("select count(*) from mesh.outbox_lease where owner is null", 0).await;
    let mut holder = world.pool().begin().await.unwrap();
    sqlx::query("lock table mesh.outbox_lease").execute(&mut *holder).await.unwrap();

    // An abandoned backend would go on waiting, and its replacement would wait beside it.
    let renewals = "select count(*) from pg_stat_activity where wait_event_type = 'Lock' and query ~ 'with announced'";
    world.until_count(renewals, 1).await;
    elapse(Duration::from_secs(12)).await;
    assert_eq!(world.count(renewals).await, 1);

    holder.rollback().await.unwrap();
    running.stop().await.unwrap();
}

/// Ends the relay's connections, and admits no new ones for the service's role.
async fn fill_server(postgres: &Postgres) {
    postgres.execute("alter role probe connection limit 0").await.unwrap();
    let end = "select pg_terminate_backend(pid, 60000) from pg_stat_activity where application_name = 'probe relay'";
    postgres.execute(end).await.unwrap();
}

async fn until_sent(admin: &PgPool) {
    let sent = || async { if count(admin, SENT).await == 1 { Ok(()) } else { Err("it waits") } };
    wait::until("the event to be published", PATIENCE, sent).await.unwrap();
}

#[tokio::test]
async fn a_relay_takes_a_connection_of_the_work_pool_when_the_server_is_full() {
    let (world, postgres) = own_server().await;
    let admin = PgPool::connect(&postgres.url("probe")).await.unwrap();
    let running = world.run(service()).await;
    drop(try_join_all((0..8).map(|_| running.mesh().pool().acquire())).await.unwrap());
    fill_server(&postgres).await;

    running.publish(&event(0)).await.unwrap();

    until_sent(&admin).await;
    assert_ne!(count(&admin, RELAY_BACKENDS).await, 0, "the connection has the relay's settings");
    running.stop().await.unwrap();
}

/// A relay with its own URL cannot use the connections of the work pool, which may lead to a pooler.
#[tokio::test]
async fn a_relay_without_a_connection_makes_its_process_unready_and_names_the_cause() {
    let (world, postgres) = own_server().await;
    let admin = PgPool::connect(&postgres.url("probe")).await.unwrap();
    let mut config = world.config();
    config.relay_database_url = Some(world.database_url.parse().unwrap());
    let running = Running::start(service(), config).await.unwrap();
    running.publish(&event(0)).await.unwrap();
    until_sent(&admin).await;
    let until_readiness = async |status: u16, words: &str| {
        let asked = || async {
            let answer = reqwest::get(format!("http://{}/readyz", running.address())).await.unwrap();
            let (found, text) = (answer.status(), answer.text().await.unwrap());
            if found == status && text.contains(words) { Ok(()) } else { Err(text) }
        };
        wait::until("/readyz", PATIENCE, asked).await.unwrap();
    };

    fill_server(&postgres).await;
    until_readiness(503, "no connection left for the relay").await;
    postgres.execute("alter role probe connection limit -1").await.unwrap();
    until_readiness(200, "").await;
    running.stop().await.unwrap();
}
