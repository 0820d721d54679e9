//! Database settings made by others are respected, do not affect a service, or make it refuse to start.

use sagamesh::testing::{Running, TestBed};
use sagamesh::{Failure, Handled, Policy, Progress, Received, Subscriber, Timer, Tx};
use sagamesh_testkit::{Postgres, PostgresOptions, wait};

use crate::fixtures::rows::sent;
use crate::probe::{Opened, SERVICE, opened, service};
use crate::world::{PATIENCE, World, database, execute};

/// A timer that asserts its isolation level. Its transaction begins like a request's.
struct Isolation;

impl Timer for Isolation {
    const NAME: &'static str = "isolation";

    async fn tick(&self, tx: &mut Tx) -> Result<Progress, Failure> {
        let level: String = sqlx::query_scalar("show transaction_isolation").fetch_one(&mut *tx).await?;
        assert_eq!(level, "serializable");
        Ok(Progress::Idle)
    }
}

/// Sells the only seat if it finds that free, and relies on the isolation level for the rest.
struct SellsSeat;

impl Subscriber for SellsSeat {
    type Event = Opened;
    const NAME: &'static str = "sells-seat";

    fn policy(&self) -> Policy {
        Policy { attempts_max: 1, ..Policy::default() }
    }

    async fn handle(&self, tx: &mut Tx, received: Received<Opened>) -> Result<Handled, Failure> {
        if sqlx::query("select from sale").fetch_optional(&mut *tx).await?.is_some() {
            return Ok(Handled::NoEffect("sold_out"));
        }
        sqlx::query("insert into sale values ($1)").bind(received.event.id).execute(&mut *tx).await?;
        Ok(Handled::Effect)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn handlers_keep_a_serializable_default_and_the_relay_does_not_need_it() {
    let options = PostgresOptions::new().without_fsync().setting("default_transaction_isolation", "serializable");
    let postgres = Postgres::start(options).await.unwrap();
    let world = World::on(&postgres).await;
    let only = |level: &str| format!("check (current_setting('transaction_isolation') = '{level}') not valid");
    execute(world.pool(), format!("create table sale (buyer uuid); alter table sale add {}", only("serializable")))
        .await;
    execute(world.pool(), format!("alter table mesh.outbox_sent add {}", only("read committed"))).await;
    let running = world.run(service().subscribe(SellsSeat)).await;
    // This lock lets buyers read, so that several of them find the seat free.
    let mut blocker = world.pool().begin().await.unwrap();
    sqlx::query("lock table sale in exclusive mode").execute(&mut *blocker).await.unwrap();
    running.publish(&Vec::from_iter((1..=8).map(|buyer| opened(buyer, 1)))).await.unwrap();
    let two_wait = "select least(count(*), 2) from pg_locks where relation = 'sale'::regclass and not granted";
    world.until_count(two_wait, 2).await;
    blocker.rollback().await.unwrap();
    // This read is serializable too, so it may conflict with the handlers and is then repeated.
    let all_settled = || sqlx::query("select from mesh.inbox having count(*) = 8").fetch_one(world.pool());
    wait::until("eight deliveries", PATIENCE, all_settled).await.unwrap();
    world.until_count("select count(*) from mesh.outbox_sent", 8).await;
    running.stop().await.unwrap();
    assert_eq!(world.count("select count(*) from sale").await, 1);
    assert_eq!(world.count("select count(*) from mesh.dead_letter").await, 0);

    // These connections lack the runtime's session settings, as they would behind a pooler.
    TestBed::new(service(), world.pool().clone()).tick(&Isolation.into()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reconcile_and_cleanup_work_under_a_logical_publication() {
    let postgres = Postgres::start(PostgresOptions::new().without_fsync()).await.unwrap();
    let world = World::on(&postgres).await;
    let superuser = sqlx::PgPool::connect(&postgres.url(SERVICE)).await.unwrap();
    execute(&superuser, "create publication capture for all tables; select mesh.ensure_partitions(0)").await;
    execute(world.pool(), sent(0) + &sent(30)).await;
    let running = world.writer().await;
    world.until_count("select count(*) from mesh.outbox_sent", 0).await;
    assert_eq!(world.count("select count(*) from mesh.outbox").await, 1, "the stream never had the newer one");
    running.stop().await.unwrap();
}

#[tokio::test]
async fn a_relay_url_of_another_database_is_refused_at_startup() {
    let world = World::start().await;
    let other = database().await;
    // Both are copies of one template.
    execute(other.pool(), "update mesh.service set database_id = gen_random_uuid()").await;
    let mut config = world.config();
    config.relay_database_url = Some(other.url().parse().unwrap());
    let refused = Running::start(service(), config).await.unwrap_err().to_string();
    assert_eq!(refused, "MESH_RELAY_DATABASE_URL leads to another database than MESH_DATABASE_URL");
}
