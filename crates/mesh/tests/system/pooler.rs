//! Tests a service behind PgBouncer, which shares server sessions among clients and drops their session settings.

use std::time::Duration;

use sagamesh::testing::Running;
use sagamesh::{Failure, OrReject};
use sagamesh_testkit::wait::elapse;
use sagamesh_testkit::{Pooler, Postgres, PostgresOptions, Proxy};
use sqlx::postgres::PgConnectOptions;
use sqlx::{ConnectOptions, PgConnection};
use uuid::Uuid;

use crate::probe::{Act, AnswerOpened, LOCK, Opened, SERVICE, service};
use crate::world::{World, config};

/// Without its session settings, the relay would scan the whole backlog for each row, and stall under load.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn behind_a_pooler_the_relay_requires_a_direct_database_url() {
    let postgres = Postgres::start(PostgresOptions::new()).await.unwrap();
    let mut world = World::on(&postgres).await;
    let pooler = Pooler::start(&postgres, SERVICE).await.unwrap();
    let direct = std::mem::replace(&mut world.database_url, pooler.through(&postgres.url_for(SERVICE, SERVICE)));
    let refused = Running::start(service(), world.config()).await.err().unwrap().to_string();
    assert!(refused.contains("set MESH_RELAY_DATABASE_URL to the address of the server itself"), "{refused}");

    let mut config = world.config();
    config.relay_database_url = Some(direct.parse().unwrap());
    let running = Running::start(service().subscribe(AnswerOpened::always()), config).await.unwrap();
    running.publish(&[Opened { id: Uuid::from_u128(1), n: 1 }]).await.unwrap();
    world.until_count("select count(*) from effect", 1).await;
    world.until_count("select count(*) from mesh.outbox_sent", 2).await;
    running.stop().await.unwrap();
}

/// PgBouncer refuses them unless it is told to ignore them, and so do hosted poolers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_works_behind_a_pooler_that_refuses_its_start_up_parameters() {
    let postgres = Postgres::start(PostgresOptions::new().without_fsync()).await.unwrap();
    let world = World::on(&postgres).await;
    let pooler = Pooler::in_transaction_mode(&postgres, SERVICE, "ignore_startup_parameters =").await.unwrap();
    let pooled = pooler.through(&world.database_url);
    let with_options = pooled.parse::<PgConnectOptions>().unwrap().options([("jit", "off")]).connect().await;
    assert!(with_options.unwrap_err().to_string().contains("unsupported startup parameter"));

    let mut config = config(&pooled, &world.nats.url());
    for relay_url in [None, Some(pooled.parse().unwrap())] {
        config.relay_database_url = relay_url;
        let refused = Running::start(service(), config.clone()).await.err().unwrap().to_string();
        assert!(refused.contains("set MESH_RELAY_DATABASE_URL to the address of the server itself"), "{refused}");
    }
    config.relay_database_url = Some(world.database_url.parse().unwrap());
    let running = Running::start(service().subscribe(AnswerOpened::always()), config).await.unwrap();
    running.publish(&[Opened { id: Uuid::from_u128(1), n: 1 }]).await.unwrap();
    world.until_count("select count(*) from mesh.outbox_sent", 2).await;
    running.stop().await.unwrap();
}

/// Both errors have one code. `or_reject` rejects whatever is no outage.
#[tokio::test]
async fn a_poolers_own_error_is_an_outage_and_a_missing_bind_behind_it_is_none() {
    let postgres = Postgres::start(PostgresOptions::new().without_fsync()).await.unwrap();
    postgres.create_role_database(SERVICE, SERVICE).await.unwrap();
    let settings = "default_pool_size = 1\nquery_wait_timeout = 1";
    let pooler = Pooler::in_transaction_mode(&postgres, SERVICE, settings).await.unwrap();
    let options: PgConnectOptions = pooler.through(&postgres.url_for(SERVICE, SERVICE)).parse().unwrap();
    let mut first = options.connect().await.unwrap();
    let mut second = options.connect().await.unwrap();
    sqlx::raw_sql("begin").execute(&mut first).await.unwrap();

    let queued = sqlx::raw_sql("select").execute(&mut second).await.unwrap_err();
    let misbound = sqlx::query("select $1::int").execute(&mut first).await.unwrap_err();

    for error in [&queued, &misbound] {
        assert_eq!(error.as_database_error().unwrap().code().unwrap(), "08P01", "{error}");
    }
    assert!(matches!(Err::<(), _>(queued).or_reject(), Err(Failure::Retry(_))));
    assert!(matches!(Err::<(), _>(misbound).or_reject(), Err(Failure::Reject(_))));
}

/// Longer than a service waits for a silent connection, or for its other connections after it has lost one.
const BEYOND_SILENCE: Duration = Duration::from_secs(15);

/// A service whose pooler has few connections to the server.
struct Pooled {
    world: World,
    running: Running,
    pooler: Pooler,
    /// The proxy between the service and the pooler.
    proxy: Proxy,
    _postgres: Postgres,
}

impl Pooled {
    async fn start(pool_size: u32, settings: &str, subscriber: AnswerOpened) -> Self {
        let postgres = Postgres::start(PostgresOptions::new().without_fsync()).await.unwrap();
        let world = World::on(&postgres).await;
        let settings = format!("default_pool_size = {pool_size}\n{settings}");
        let pooler = Pooler::in_transaction_mode(&postgres, SERVICE, &settings).await.unwrap();
        let proxy = Proxy::start(pooler.address()).await.unwrap();
        let mut config = config(&proxy.through(&pooler.through(&world.database_url)), &world.nats.url());
        config.relay_database_url = Some(world.database_url.parse().unwrap());
        let running = Running::start(service().subscribe(subscriber), config).await.unwrap();
        world.until_count("select count(checkpoint) from mesh.history", 1).await;
        Self { world, running, pooler, proxy, _postgres: postgres }
    }

    /// An open transaction of another replica, on a backend that the service has used too.
    async fn other_replica(&self) -> PgConnection {
        let options: PgConnectOptions = self.pooler.through(&self.world.database_url).parse().unwrap();
        let mut connection = options.application_name("probe work").connect().await.unwrap();
        let write = "begin; insert into effect (event_id, key, n) values (gen_random_uuid(), gen_random_uuid(), 100)";
        sqlx::raw_sql(write).execute(&mut connection).await.unwrap();
        connection
    }

    async fn assert_both_commit(self, mut other: PgConnection) {
        sqlx::raw_sql("commit").execute(&mut other).await.unwrap();
        self.world.until_count("select coalesce(sum(n), 0)::bigint from effect", 101).await;
        self.running.stop().await.unwrap();
    }
}

/// A handler and another replica occupy the pooler's connections for longer than the service waits for a silent server.
async fn stays_busy(settings: &str) {
    let subscriber = AnswerOpened::script(|_| Act::Lock);
    let pooled = Pooled::start(2, settings, subscriber.clone()).await;
    let mut holder = pooled.world.pool().begin().await.unwrap();
    sqlx::query(LOCK).execute(&mut *holder).await.unwrap();
    pooled.running.publish(&[Opened { id: Uuid::from_u128(1), n: 1 }]).await.unwrap();
    let waiting =
        "select count(*) from pg_stat_activity where wait_event = 'advisory' and query_start < now() - interval '0.5s'";
    pooled.world.until_count(waiting, 1).await;
    let other = pooled.other_replica().await;
    let entries = subscriber.entries();

    elapse(BEYOND_SILENCE).await;

    holder.commit().await.unwrap();
    pooled.assert_both_commit(other).await;
    assert_eq!(subscriber.entries(), entries, "the handler's transaction was ended, and it ran again");
}

#[tokio::test]
async fn a_long_queue_in_the_pooler_aborts_no_transaction() {
    stays_busy("").await;
}

#[tokio::test]
async fn a_pooler_wait_timeout_aborts_no_transaction() {
    stays_busy("query_wait_timeout = 2").await;
}

#[tokio::test]
async fn silent_pooler_connections_are_replaced_without_aborting_others() {
    // A connection that falls silent inside a transaction keeps its server connection. The service's gauges and its heartbeat
    // may each be in one, and the other replica takes a third.
    let pooled = Pooled::start(4, "", AnswerOpened::always()).await;
    let other = pooled.other_replica().await;

    pooled.proxy.forget();
    elapse(BEYOND_SILENCE).await;
    pooled.running.publish(&[Opened { id: Uuid::from_u128(1), n: 1 }]).await.unwrap();

    pooled.world.until_count("select count(*) from effect", 1).await;
    pooled.assert_both_commit(other).await;
}
