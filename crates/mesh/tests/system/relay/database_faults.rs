//! Tests the relay when the database terminates its sessions, times out, or is unavailable.

use std::time::Duration;

use sagamesh::testing::Running;
use sagamesh_testkit::wait::elapse;
use sagamesh_testkit::{Postgres, PostgresOptions, Proxy, wait};
use sqlx::Connection;
use tokio::time::Instant;
use uuid::Uuid;

use crate::expiry::expire_relay_leases;
use crate::fixtures::order::{assert_ordered, ids_once};
use crate::probe::{AnswerOpened, Opened, service};
use crate::world::{PATIENCE, World};

fn events(rounds: std::ops::Range<u32>) -> Vec<Opened> {
    rounds.map(|n| Opened { id: Uuid::from_u128(u128::from(n % 50) + 1), n }).collect()
}

async fn until_sent(world: &World, least: i64) {
    wait::until("a part of the burst", PATIENCE, || async {
        match world.count("select count(*) from mesh.outbox_sent").await {
            sent if sent >= least => Ok(()),
            sent => Err(format!("{sent} sent")),
        }
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_relay_continues_after_its_sessions_are_terminated() {
    let world = World::start().await;
    let writer = world.writer().await;
    for start in (0..4_000).step_by(1_000) {
        writer.publish(&events(start..start + 1_000)).await.unwrap();
    }
    let running = world.run(service()).await;
    for part in 1..=5 {
        until_sent(&world, part * 400).await;
        // Right after the previous termination, the relay may have no session.
        wait::until("sessions of the relay to end", PATIENCE, || async {
            let ended = world
                .count(
                    "select count(pg_terminate_backend(pid)) from pg_stat_activity
                     where datname = current_database() and application_name = 'probe relay'",
                )
                .await;
            if ended >= 1 { Ok(()) } else { Err("the relay has none") }
        })
        .await
        .unwrap();
    }
    world.until_published().await;
    let stored = world.stored().await;
    assert_eq!(ids_once(&stored).len(), 4_000);
    assert_ordered(&stored);
    running.stop().await.unwrap();
    writer.stop().await.unwrap();
}

/// Another session locks the outbox, so that the relay's statements time out repeatedly.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn statement_timeouts_lose_and_duplicate_no_event() {
    let world = World::start().await;
    let writer = world.writer().await;
    for start in (0..3_000).step_by(1_000) {
        writer.publish(&events(start..start + 1_000)).await.unwrap();
    }
    let running = world.run(service()).await;
    let impatient = "do $do$ begin
                         execute format('alter database %I set statement_timeout = 1000', current_database());
                         perform pg_terminate_backend(pid) from pg_stat_activity
                         where datname = current_database() and application_name = 'probe relay';
                     end $do$";
    sqlx::raw_sql(impatient).execute(world.pool()).await.unwrap();
    for part in 1..=2 {
        until_sent(&world, part * 500).await;
        let mut held = world.pool().begin().await.unwrap();
        let lock = "set local statement_timeout = 0; lock table mesh.outbox in access exclusive mode";
        sqlx::raw_sql(lock).execute(&mut *held).await.unwrap();
        // Longer than the statement timeout.
        elapse(Duration::from_millis(2_500)).await;
        held.rollback().await.unwrap();
    }
    world.until_published().await;
    let stored = world.stored().await;
    assert_eq!(ids_once(&stored).len(), 3_000);
    assert_ordered(&stored);
    running.stop().await.unwrap();
    writer.stop().await.unwrap();
}

/// The rate holds for the whole process, however many of its tasks need a connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refusing_database_is_retried_once_a_second_until_it_returns() {
    let postgres = Postgres::start(PostgresOptions::new().without_fsync()).await.unwrap();
    let world = World::on(&postgres).await;
    let proxy = Proxy::start(postgres.address()).await.unwrap();
    let mut through = world.config();
    through.database_url = proxy.through(&world.database_url).parse().unwrap();
    let running = Running::start(service().subscribe(AnswerOpened::always()), through).await.unwrap();
    running.publish(&events(0..100)).await.unwrap();
    world.until_count("select count(*) from effect", 100).await;

    // A smart shutdown refuses new connections for as long as this session lasts.
    let mut last = world.pool().acquire().await.unwrap();
    postgres.process().term();
    wait::until("a refusal", PATIENCE, || async {
        match sqlx::PgConnection::connect(&world.database_url).await {
            Err(error) => Ok(error.to_string()),
            Ok(_) => Err("let in"),
        }
    })
    .await
    .unwrap();
    let others = "select pg_terminate_backend(pid) from pg_stat_activity
                  where usename = current_user and pid <> pg_backend_pid()";
    sqlx::raw_sql(others).execute(&mut *last).await.unwrap();
    // By then every task has noticed the outage, and the back-off has grown.
    elapse(Duration::from_secs(8)).await;
    let before = proxy.accepted();
    let begun = Instant::now();
    elapse(Duration::from_secs(8)).await;
    let attempts = (proxy.accepted() - before) as f64;
    let seconds = begun.elapsed().as_secs_f64();
    assert!(attempts > 0.0 && attempts <= seconds + 1.0, "{attempts} attempts in {seconds} s");

    drop(last);
    postgres.restart().await.unwrap();
    let published = wait::until("the database", PATIENCE, || async {
        running.publish(&events(100..200)).await.map_err(|error| format!("{error:#}"))
    });
    published.await.unwrap();
    world.until_count("select count(*) from effect", 200).await;
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killing_the_database_loses_no_committed_event() {
    let postgres = Postgres::start(PostgresOptions::new().without_fsync()).await.unwrap();
    let world = World::on(&postgres).await;
    let running = world.run(service()).await;
    let mut committed = 0;
    for start in (0..1_800_u32).step_by(100) {
        if start % 900 == 600 {
            postgres.kill9().await;
            // A publish now returns an error.
            assert!(running.publish(&events(start..start + 100)).await.is_err());
            postgres.restart().await.unwrap();
        }
        let published = wait::until("the database", PATIENCE, || async {
            running.publish(&events(start..start + 100)).await.map_err(|error| format!("{error:#}"))
        });
        published.await.unwrap();
        committed += 100;
    }
    until_sent(&world, 1_800).await;
    world.until_published().await;
    let stored = world.stored().await;
    assert_eq!(ids_once(&stored).len(), committed);
    assert_ordered(&stored);
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_relay_stops_in_time_during_a_database_outage_and_loses_nothing() {
    let postgres = Postgres::start(PostgresOptions::new().without_fsync()).await.unwrap();
    let world = World::on(&postgres).await;
    let writer = world.writer().await;
    for start in (0..4_000).step_by(1_000) {
        writer.publish(&events(start..start + 1_000)).await.unwrap();
    }
    writer.stop().await.unwrap();
    let running = world.run(service()).await;
    until_sent(&world, 500).await;
    postgres.kill9().await;
    running.stop().await.unwrap();

    postgres.restart().await.unwrap();
    expire_relay_leases(world.pool()).await;
    let running = world.run(service()).await;
    until_sent(&world, 4_000).await;
    let stored = world.stored().await;
    assert_eq!(ids_once(&stored).len(), 4_000);
    assert_ordered(&stored);
    running.stop().await.unwrap();
}

/// After a failover an address may lead to a standby, and an open connection would stay there indefinitely.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_session_stays_connected_to_a_standby() {
    let postgres = Postgres::start(PostgresOptions::new().without_fsync()).await.unwrap();
    let world = World::on(&postgres).await;
    let running = world.run(service()).await;
    running.publish(&events(0..10)).await.unwrap();
    until_sent(&world, 10).await;

    postgres.stop().await.unwrap();
    std::fs::write(postgres.data_directory().join("standby.signal"), "").unwrap();
    postgres.restart().await.unwrap();
    assert!(running.publish(&events(10..20)).await.is_err());
    let sessions = "select count(*) from pg_stat_activity where application_name like 'probe %'";
    world.until_count(sessions, 0).await;

    postgres.execute("select pg_promote()").await.unwrap();
    wait::until("the service to write again", PATIENCE, || async {
        running.publish(&events(10..20)).await.map_err(|error| format!("{error:#}"))
    })
    .await
    .unwrap();
    until_sent(&world, 20).await;
    running.stop().await.unwrap();
}
