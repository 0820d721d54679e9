//! Tests the search for the tables of a service in its database.

use sagamesh_testkit::{Postgres, PostgresOptions, TestDatabase};
use sqlx::migrate::Migrator;
use sqlx::postgres::PgConnectOptions;
use sqlx::{Connection, PgConnection};

use super::Tables;
use crate::base::errors::Refused;
use crate::postgres::schema::migrate_service;
use crate::postgres::schema::tests::{empty, service};

async fn execute(database: &TestDatabase, sql: &'static str) {
    sqlx::raw_sql(sql).execute(database.pool()).await.unwrap();
}

async fn tables(database: &TestDatabase) -> String {
    let all = "select string_agg(schemaname || '.' || tablename, ' ' order by schemaname, tablename) from pg_tables
               where schemaname in ('public', 'role')";
    sqlx::query_scalar(all).fetch_one(database.pool()).await.unwrap()
}

async fn start(options: &PgConnectOptions, name: &'static str, migrator: &Migrator) -> anyhow::Result<()> {
    Tables::of(name, migrator).check(&mut PgConnection::connect_with(options).await.unwrap()).await
}

fn refusal(ended: anyhow::Result<()>) -> String {
    ended.unwrap_err().downcast::<Refused>().unwrap().0
}

/// The path is the default one of a role that is called `role`.
async fn migrated() -> (TestDatabase, PgConnectOptions) {
    let (database, options) = empty().await;
    let options = options.options([("search_path", "role,public")]);
    migrate_service(&options, "orders", &service(1)).await.unwrap();
    (database, options)
}

#[tokio::test]
async fn a_schema_named_like_the_role_gets_no_second_history() {
    let (database, options) = migrated().await;
    execute(&database, "create schema role").await;
    let refused = refusal(migrate_service(&options, "orders", &service(2)).await);
    assert!(refused.starts_with("the tables are in the schema public, and migrations would create theirs in role"));
    // Upgrading only the runtime does not depend on the path.
    execute(&database, "drop table mesh.service; delete from mesh._sqlx_migrations where version = 11").await;
    migrate_service(&options, "orders", &service(1)).await.unwrap();
    start(&options, "orders", &service(1)).await.unwrap();
    assert_eq!(tables(&database).await, "public._sqlx_migrations public.t1");
}

#[tokio::test]
async fn tables_that_are_hidden_or_off_the_path_refuse_a_start_and_a_migration() {
    let (database, options) = migrated().await;
    let missed = "the schema public has tables of this service, and the search_path does not lead to them";
    execute(
        &database,
        "create schema role; create schema copy; create table copy._sqlx_migrations as table _sqlx_migrations",
    )
    .await;
    start(&options, "orders", &service(1)).await.expect("a copy beside the path hides nothing");
    execute(&database, "drop schema copy cascade").await;

    let elsewhere = options.clone().options([("search_path", "role")]);
    assert_eq!(refusal(migrate_service(&elsewhere, "orders", &service(1)).await), missed);

    execute(&database, "create table role.t1 ()").await;
    let hidden = refusal(start(&options, "orders", &service(1)).await);
    assert_eq!(hidden, "other tables on the search_path hide those of the schema public: t1");

    // What release 0.1.0 left behind.
    execute(&database, "create table role._sqlx_migrations as table public._sqlx_migrations").await;
    assert_eq!(refusal(start(&options, "orders", &service(1)).await), missed);
}

#[tokio::test]
async fn a_database_belongs_to_one_service() {
    let (_database, options) = migrated().await;
    let refused = "this database belongs to the service `orders`: give `audit` a database of its own";
    assert_eq!(refusal(migrate_service(&options, "audit", &Migrator::DEFAULT).await), refused);
    assert_eq!(refusal(start(&options, "audit", &Migrator::DEFAULT).await), refused);
}

#[tokio::test]
async fn a_role_with_a_schema_of_its_own_keeps_its_tables_there_unless_that_is_the_runtimes() {
    let postgres = Postgres::start(PostgresOptions::new().without_fsync()).await.unwrap();
    let options = async |role| -> PgConnectOptions {
        postgres.create_role_database(role, role).await.unwrap();
        postgres.url_for(role, role).parse().unwrap()
    };
    let own = options("orders").await;
    let mut connection = PgConnection::connect_with(&own).await.unwrap();
    sqlx::raw_sql("create schema orders").execute(&mut connection).await.unwrap();
    for count in [1, 2] {
        migrate_service(&own, "orders", &service(count)).await.unwrap();
    }
    sqlx::raw_sql("table orders.t2").execute(&mut connection).await.unwrap();

    let refused = refusal(migrate_service(&options("mesh").await, "orders", &service(1)).await);
    assert_eq!(refused, "the search_path leads to the schema mesh, which is the runtime's");
}
