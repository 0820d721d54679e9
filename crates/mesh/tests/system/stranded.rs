//! Tests a database clock that is ahead, and one that steps back during open transactions, which moves their timeouts far into the
//! future.

use std::str::FromStr;

use sagamesh::testing::{Running, message};
use sagamesh_testkit::{Postgres, PostgresOptions, wait};
use sqlx::postgres::PgConnectOptions;
use sqlx::{AssertSqlSafe, Connection, PgConnection};
use uuid::Uuid;

use crate::probe::{AnswerOpened, Opened, service};
use crate::world::{PATIENCE, World};

/// The `application_name` of the handlers' sessions.
const WORK: &str = "probe work";

async fn run(session: &mut PgConnection, sql: impl Into<String>) -> sqlx::Result<()> {
    sqlx::raw_sql(AssertSqlSafe(sql.into())).execute(session).await.map(drop)
}

async fn in_transaction(world: &World, name: &str) -> PgConnection {
    let options = PgConnectOptions::from_str(&world.database_url).unwrap().application_name(name);
    let mut session = PgConnection::connect_with(&options).await.unwrap();
    run(&mut session, "begin").await.unwrap();
    session
}

/// Shadows `clock_timestamp()` on the search path, so that the test can use the shared server.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clock_step_back_ends_only_the_services_stranded_transactions() {
    let world = World::start().await;
    let mut operator = world.pool().acquire().await.unwrap();
    let path = "execute format('alter database %I set search_path = public, pg_catalog', current_database())";
    run(&mut operator, format!("do $$ begin {path}; end $$")).await.unwrap();
    let mut config = world.config();
    // The waiting delivery holds the only connection.
    config.database_connections_max = 1;
    let running = Running::start(service().subscribe(AnswerOpened::always()), config).await.unwrap();

    let mut near = in_transaction(&world, WORK).await;
    // After the step, `near` began less than five seconds in the future, and the following sessions more.
    let before = "select (clock_timestamp() - interval '5 seconds')::text";
    let put_back: String = sqlx::query_scalar(before).fetch_one(world.pool()).await.unwrap();
    let mut silent = in_transaction(&world, WORK).await;
    let pid: i32 = sqlx::query_scalar("select pg_backend_pid()").fetch_one(&mut silent).await.unwrap();
    let mut report = in_transaction(&world, "monthly report").await;
    run(&mut report, "lock table effect").await.unwrap();
    world.publish(&message(&Opened { id: Uuid::from_u128(1), n: 1 }, Uuid::from_u128(0xF1)).unwrap(), "0").await;
    let waits = "select pid from pg_stat_activity where datname = current_database() and wait_event = 'relation'";
    let session = async |sql: &str| {
        sqlx::query_scalar::<_, i32>(AssertSqlSafe(sql.to_owned())).fetch_optional(world.pool()).await.unwrap()
    };
    let waiting = wait::until("a delivery to wait", PATIENCE, || async { session(waits).await.ok_or("none does") });
    let there = format!("select pid from pg_stat_activity where pid in ({pid}, {})", waiting.await.unwrap());

    let clock =
        format!("create function public.clock_timestamp() returns timestamptz return '{put_back}'::timestamptz");
    run(&mut operator, clock).await.unwrap();
    let ended = || async { session(&there).await.map_or(Ok(()), |_| Err("one is there")) };
    wait::until("both sessions to be ended", 2 * PATIENCE, ended).await.unwrap();
    run(&mut operator, "drop function public.clock_timestamp()").await.unwrap();
    run(&mut near, "commit").await.unwrap();
    run(&mut report, "commit").await.unwrap();
    world.until_count("select count(*) from effect", 1).await;
    running.stop().await.unwrap();
}

/// The delivery locks a table, and then waits for a row that the other session holds while it waits for that table.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deadlock_ends_while_the_databases_clock_is_ahead() {
    let postgres = Postgres::start(PostgresOptions::new().without_fsync().adjustable_clock()).await.unwrap();
    let world = World::on(&postgres).await;
    let running = world.run(service().subscribe(AnswerOpened::always())).await;
    let now = "select extract(epoch from now())::bigint";
    let before = world.count(now).await;
    postgres.put_clock(1_800).unwrap();
    assert!(world.count(now).await >= before + 1_800);

    let mut other = in_transaction(&world, "monthly report").await;
    let key = Uuid::from_u128(1);
    run(&mut other, format!("insert into mesh.key_version (partition_key, version) values ('{key}', 1)"))
        .await
        .unwrap();
    world.publish(&message(&Opened { id: key, n: 1 }, Uuid::from_u128(0xF1)).unwrap(), "0").await;
    world.until_count("select count(*) from pg_stat_activity where wait_event = 'transactionid'", 1).await;
    // Either side may be the victim.
    let locked = tokio::time::timeout(PATIENCE, run(&mut other, "lock table effect")).await;
    assert!(locked.is_ok(), "the deadlock stands");
    run(&mut other, "rollback").await.unwrap();
    world.until_count("select count(*) from effect", 1).await;
    running.stop().await.unwrap();
}
