//! A service never waits indefinitely for a database that is unresponsive or read-only.

use std::time::Duration;

use futures_util::future::try_join_all;
use sagamesh::clock::{Clock, System};
use sagamesh::testing::Running;
use sagamesh_testkit::{Direction, Postgres, PostgresOptions, Proxy, wait};
use uuid::Uuid;

use super::until_status;
use super::wallet::{bill, open};
use crate::failover::wallet;
use crate::probe::{Act, AnswerOpened, LOCK, Opened, service};
use crate::world::{PATIENCE, World, config, execute};

const ANSWERS_SENT: &str = "select count(*) from mesh.outbox_sent where event_type = 'probe.answered.v1'";

async fn behind_a_proxy() -> (World, Proxy, Postgres) {
    let postgres = Postgres::start(PostgresOptions::new().without_fsync()).await.unwrap();
    (World::on(&postgres).await, Proxy::start(postgres.address()).await.unwrap(), postgres)
}

async fn start_through(world: &World, proxy: &Proxy, subscriber: AnswerOpened) -> Running {
    let config = config(&proxy.through(&world.database_url), &world.nats.url());
    Running::start(service().subscribe(subscriber), config).await.unwrap()
}

fn opened(keys: std::ops::Range<u128>) -> Vec<Opened> {
    keys.map(|key| Opened { id: Uuid::from_u128(key), n: 0 }).collect()
}

#[tokio::test]
async fn old_connections_that_fall_silent_are_replaced_and_their_locks_released() {
    let (world, proxy, _postgres) = behind_a_proxy().await;
    // Otherwise the server would end the transaction by itself, after half a minute.
    let unlimited = "set_config('idle_in_transaction_session_timeout', '0', true)";
    execute(world.pool(), format!("alter table effect add unlimited text default {unlimited}")).await;
    let mut holder = world.pool().begin().await.unwrap();
    sqlx::query(LOCK).execute(&mut *holder).await.unwrap();
    let subscriber = AnswerOpened::script(|it| if it.event.n == 1 { Act::Lock } else { Act::Answer });
    let running = start_through(&world, &proxy, subscriber).await;
    running.publish(&[Opened { id: Uuid::from_u128(99), n: 1 }]).await.unwrap();
    world.until_count("select count(*) from pg_stat_activity where wait_event = 'advisory'", 1).await;

    // The transaction stays open on the server, holding its inbox claim.
    proxy.forget();
    holder.rollback().await.unwrap();
    world.writer().await.publish(&opened(1..21)).await.unwrap();

    world.until_count(ANSWERS_SENT, 21).await;
    assert_eq!(world.count("select count(*) from effect").await, 21);
    running.stop().await.unwrap();
}

/// The connections of the sentinel and of the relay keep working.
#[tokio::test]
async fn a_work_pool_gets_its_slots_back_when_only_its_own_connections_are_forgotten() {
    let (world, proxy, _postgres) = behind_a_proxy().await;
    let running = start_through(&world, &proxy, AnswerOpened::always()).await;
    let pool = running.mesh().pool();
    let mut transaction = pool.begin().await.unwrap();
    let own: i32 = sqlx::query_scalar("select inet_client_port()").fetch_one(&mut *transaction).await.unwrap();
    let polling = "select client_port from pg_stat_activity
                   where application_name = 'probe work' and query ~ 'has_due_event' and query_start > now() - interval '1 s'";
    let polling = || sqlx::query_scalar::<_, i32>(polling).fetch_one(world.pool());
    // This connection is kept, once the tasks of the start have stopped competing for its place.
    let mut last = None;
    let kept = loop {
        let port = wait::until("the shared poll", PATIENCE, polling).await.unwrap();
        if last.replace(port) == Some(port) {
            break port;
        }
        wait::elapse(Duration::from_secs(1)).await;
    };
    for port in [own, kept] {
        proxy.forget_port(u16::try_from(port).unwrap());
    }
    // Its rollback is never answered.
    drop(transaction);

    let replaced = || async { polling().await.ok().filter(|port| *port != kept).ok_or("it hangs") };
    wait::until("the poll to use another connection", PATIENCE, replaced).await.unwrap();
    let all_slots = || try_join_all((0..pool.options().get_max_connections()).map(|_| pool.acquire()));
    wait::until("every slot", PATIENCE, all_slots).await.unwrap();
    running.stop().await.unwrap();
}

#[tokio::test]
async fn another_replica_takes_the_leases_and_messages_of_a_partitioned_one() {
    let (world, proxy, _postgres) = behind_a_proxy().await;
    let partitioned = start_through(&world, &proxy, AnswerOpened::always()).await;
    partitioned.publish(&opened(1..2)).await.unwrap();
    world.until_count(ANSWERS_SENT, 1).await;

    Direction::BOTH.into_iter().for_each(|direction| proxy.blackhole(direction));
    for event in opened(2..12) {
        let id = System.draw_id();
        world.publish(&sagamesh::testing::message(&event, id).unwrap(), &id.to_string()).await;
    }
    let stream = world.jetstream().await.get_stream_no_info(sagamesh::STREAM).await.unwrap();
    wait::until("the messages to be pulled", PATIENCE, || async {
        let pending = stream.consumer_info("probe").await.unwrap().num_pending;
        if pending == 0 { Ok(()) } else { Err(pending) }
    })
    .await
    .unwrap();
    let other = world.run(service().subscribe(AnswerOpened::always())).await;

    world.until_count(ANSWERS_SENT, 11).await;
    until_status(partitioned.address(), "/readyz", 503).await;
    until_status(partitioned.address(), "/livez", 200).await;
    other.stop().await.unwrap();
    proxy.heal().await.unwrap();
    until_status(partitioned.address(), "/readyz", 200).await;
    partitioned.publish(&opened(12..13)).await.unwrap();
    world.until_count(ANSWERS_SENT, 12).await;
    partitioned.stop().await.unwrap();
}

#[tokio::test]
async fn a_read_only_database_is_an_outage_with_automatic_recovery() {
    let (world, _, postgres) = behind_a_proxy().await;
    let running = wallet::start(&world).await;
    postgres.execute("alter database probe set default_transaction_read_only = on").await.unwrap();
    postgres.execute("select pg_terminate_backend(pid) from pg_stat_activity where datname = 'probe'").await.unwrap();

    bill(&world, 1, 0).await;
    assert_eq!(open(&running, "k").await.0, 503);
    until_status(running.address(), "/readyz", 503).await;
    postgres.execute("alter database probe reset default_transaction_read_only").await.unwrap();

    until_status(running.address(), "/readyz", 200).await;
    assert_eq!(open(&running, "k").await.0, 200);
    world.until_acknowledged(2).await;
    assert_eq!(world.count("select count(*) from effect").await, 2);
    running.stop().await.unwrap();
}

#[tokio::test]
async fn startup_is_live_without_a_database_and_continues_when_it_returns() {
    let (world, proxy, postgres) = behind_a_proxy().await;
    proxy.refuse().await;
    let mut config = config(&proxy.through(&world.database_url), &world.nats.url());
    // The port of a proxy that has stopped listening stays reserved.
    let port = Proxy::start(postgres.address()).await.unwrap();
    port.refuse().await;
    config.process.listen = port.address();

    let (started, ()) = tokio::join!(Running::start(service(), config), async {
        until_status(port.address(), "/livez", 200).await;
        until_status(port.address(), "/readyz", 503).await;
        proxy.heal().await.unwrap();
    });

    until_status(port.address(), "/readyz", 200).await;
    started.unwrap().stop().await.unwrap();
}
