//! Database settings made by others either do not affect a service, or make it refuse to start.

use mesh::testing::Running;
use mesh::{Failure, Progress, Timer, Tx};
use testkit::{Postgres, PostgresOptions};

use crate::fixtures::rows::sent;
use crate::probe::{AnswerOpened, Opened, SERVICE, service};
use crate::world::{World, database, execute};

/// A timer that asserts its isolation level. Its transaction begins like a request's.
struct Isolation;

impl Timer for Isolation {
    const NAME: &'static str = "isolation";

    async fn tick(&self, tx: &mut Tx) -> Result<Progress, Failure> {
        let level: String = sqlx::query_scalar("show transaction_isolation").fetch_one(&mut *tx).await?;
        assert_eq!(level, "read committed");
        Ok(Progress::Idle)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_serializable_default_affects_no_transaction_or_statement() {
    let options = PostgresOptions::new().without_fsync().setting("default_transaction_isolation", "serializable");
    let postgres = Postgres::start(options).await.unwrap();
    let world = World::on(&postgres).await;
    let only_read_committed = "check (current_setting('transaction_isolation') = 'read committed') not valid";
    for table in ["effect", "mesh.outbox", "mesh.outbox_sent"] {
        execute(world.pool(), format!("alter table {table} add {only_read_committed}")).await;
    }
    let running = world.run(service().subscribe(AnswerOpened::always())).await;
    running.publish(&[Opened { id: uuid::Uuid::from_u128(1), n: 1 }]).await.unwrap();
    world.until_count("select count(*) from mesh.outbox_sent", 2).await;
    running.stop().await.unwrap();

    // These connections lack the runtime's session settings, as they would behind a pooler.
    let bed = mesh::testing::TestBed::new(service().subscribe(AnswerOpened::always()), world.pool().clone());
    bed.tick(&Isolation.into()).await.unwrap();
    bed.deliver(&Opened { id: uuid::Uuid::from_u128(2), n: 1 }).await.unwrap();
    assert_eq!(world.count("select count(*) from effect").await, 2);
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
    let (world, other) = (World::start().await, database().await);
    // Both are copies of one template.
    execute(other.pool(), "update mesh.service set database_id = gen_random_uuid()").await;
    let mut config = world.config();
    config.relay_database_url = Some(other.url().parse().unwrap());
    let refused = Running::start(service(), config).await.unwrap_err().to_string();
    assert_eq!(refused, "MESH_RELAY_DATABASE_URL leads to another database than MESH_DATABASE_URL");
}
