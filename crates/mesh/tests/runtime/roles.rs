//! Runs a service under a database role that owns nothing and has only the grants in `docs/security.md`.

use sagamesh::testing::Running;
use sagamesh_testkit::{Postgres, PostgresOptions};
use sqlx::error::DatabaseError;
use sqlx::{AssertSqlSafe, Connection, PgConnection, PgPool};
use uuid::Uuid;

use crate::probe::{AnswerOpened, Opened, SERVICE, service};
use crate::world::{World, execute};

/// The page with the grants that an operator runs for the service `orders`.
const PAGE: &str = include_str!("../../../../docs/security.md");

/// A password with special characters, and its percent-encoded form in a URL.
const PASSWORD: (&str, &str) = ("p@:/?#%& ]", "p%40%3A%2F%3F%23%25%26%20%5D");

/// The role of the running service. The database's owner has the service's name.
const ROLE: &str = "probe_service";

/// The page's SQL statements, adapted to the test service.
fn statements() -> String {
    let (_, block) = PAGE.split_once("```sql\n").unwrap();
    let (block, _) = block.split_once("```").unwrap();
    block.replace("orders", SERVICE)
}

/// Whether the statement fails with PostgreSQL's "insufficient privilege".
async fn is_forbidden(connection: &mut PgConnection, sql: &str) -> bool {
    let error = sqlx::raw_sql(AssertSqlSafe(sql.to_owned())).execute(connection).await.unwrap_err();
    error.as_database_error().and_then(DatabaseError::code).as_deref() == Some("42501")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_does_its_work_under_a_role_that_owns_nothing() {
    let postgres = Postgres::start(PostgresOptions::new()).await.unwrap();
    postgres.create_role_database(SERVICE, SERVICE).await.unwrap();
    postgres.create_role_database(ROLE, "unused").await.unwrap();
    postgres.create_role_database("neighbour", "neighbour").await.unwrap();
    let owner = PgPool::connect(&postgres.url_for(SERVICE, SERVICE)).await.unwrap();
    sqlx::raw_sql(AssertSqlSafe(statements())).execute(&owner).await.unwrap();
    postgres.execute(&format!("alter role {ROLE} password '{}'", PASSWORD.0)).await.unwrap();
    let mut world = World::on(&postgres).await;
    let url = |database: &str| format!("postgres://{ROLE}:{}@{}/{database}", PASSWORD.1, postgres.address());
    world.database_url = url(SERVICE);
    let running = world.run(service().subscribe(AnswerOpened::always())).await;
    running.publish(&[Opened { id: Uuid::from_u128(1), n: 1 }]).await.unwrap();
    world.until_count("select count(*) from mesh.outbox_sent", 2).await;
    world.until_count("select count(*) from effect", 1).await;
    let partitioned =
        "select (count(*) > 1)::int::bigint from pg_inherits where inhparent = 'mesh.outbox_sent'::regclass";
    world.until_count(partitioned, 1).await;
    running.stop().await.unwrap();

    let mut connection = PgConnection::connect(&world.database_url).await.unwrap();
    for sql in ["create table public.mine ()", "drop table mesh.outbox", "truncate mesh.inbox", "create schema mine"] {
        assert!(is_forbidden(&mut connection, sql).await, "{sql}");
    }
    let elsewhere = PgConnection::connect(&url("neighbour")).await;
    assert!(elsewhere.is_err_and(|error| error.to_string().contains("permission denied")), "another's database");
}

#[tokio::test]
async fn check_names_the_grant_for_each_privilege_that_is_missing() {
    let postgres = Postgres::start(PostgresOptions::new().without_fsync()).await.unwrap();
    postgres.create_role_database(SERVICE, SERVICE).await.unwrap();
    postgres.create_role_database(ROLE, "unused").await.unwrap();
    let owner = PgPool::connect(&postgres.url_for(SERVICE, SERVICE)).await.unwrap();
    execute(&owner, statements()).await;
    let mut world = World::on(&postgres).await;
    world.database_url = postgres.url_for(ROLE, SERVICE);
    let check = async || Running::check(&service(), &world.config()).await.map_err(|error| format!("{error:#}"));
    check().await.unwrap();

    for privilege in [
        "usage on sequence mesh.outbox_seq_seq",
        "select on sequence mesh.outbox_seq_seq",
        "insert on table mesh.inbox",
        "update on table mesh.history",
        "delete on table mesh.held_event",
        "select on table mesh.scheduled",
        "execute on function mesh.ensure_partitions(integer)",
        "execute on function mesh.incarnation()",
    ] {
        execute(&owner, format!("revoke {privilege} from {ROLE}, public")).await;
        let refusal = check().await.unwrap_err();
        let (_, remedy) = refusal.split_once("run as the owner: ").unwrap();
        assert_eq!(remedy, format!("grant {privilege} to {ROLE};"));
        execute(&owner, remedy).await;
    }
    check().await.unwrap();
}
