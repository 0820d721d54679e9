//! Tests applying and checking migrations.

use std::str::FromStr;

use futures_util::future::try_join_all;
use sagamesh_testkit::TestDatabase;
use sqlx::migrate::MigrationType;
use sqlx::postgres::PgConnectOptions;
use sqlx::{AssertSqlSafe, SqlSafeStr};

use super::*;

/// A service whose `count` migrations each make a table.
pub(super) fn service(count: i64) -> Migrator {
    let migration = |version| {
        let sql = AssertSqlSafe(format!("create table t{version} (id bigint primary key)")).into_sql_str();
        Migration::new(version, format!("table {version}").into(), MigrationType::Simple, sql, false)
    };
    Migrator::with_migrations((1..=count).map(migration).collect())
}

pub(super) async fn empty() -> (TestDatabase, PgConnectOptions) {
    let database = sagamesh_testkit::database("empty", |_| async { Ok::<_, sqlx::Error>(()) }).await.unwrap();
    let options = PgConnectOptions::from_str(database.url()).unwrap();
    (database, options)
}

/// A database that lacks only the service's migrations. Copying it is much cheaper than applying those of the runtime.
async fn without_service() -> (TestDatabase, PgConnectOptions) {
    let database = migrated().await;
    let options = PgConnectOptions::from_str(database.url()).unwrap();
    (database, options)
}

async fn check_as(options: &PgConnectOptions, service: &Migrator) -> Result<(), SchemaError> {
    let mut connection = PgConnection::connect_with(options).await.unwrap();
    check(&mut connection, "orders", service).await
}

#[tokio::test]
async fn an_empty_database_is_too_old_and_names_the_command() {
    let (_database, options) = empty().await;
    let error = check_as(&options, &service(2)).await.unwrap_err();
    let text = error.to_string();
    assert!(matches!(error, SchemaError::Older { .. }), "{text}");
    for expected in ["0001 mesh", "0001 table 1", "0002 table 2", "run `orders migrate` first"] {
        assert!(text.contains(expected), "{expected} in {text}");
    }
}

#[tokio::test]
async fn any_number_of_processes_may_migrate_at_once() {
    let (database, options) = empty().await;
    let migrations = service(3);
    try_join_all((0..4).map(|_| migrate(&options, &migrations))).await.unwrap();
    check_as(&options, &migrations).await.unwrap();
    let histories: (i64, i64) = sqlx::query_as(
        "select (select count(*) from mesh._sqlx_migrations), (select count(*) from public._sqlx_migrations)",
    )
    .fetch_one(database.pool())
    .await
    .unwrap();
    assert_eq!(histories, (MESH.iter().count() as i64, 3), "two histories, each applied once");
    let locks = "select count(*) from pg_locks l join pg_database d on d.oid = l.database
                 where l.locktype = 'advisory' and d.datname = current_database()";
    let locks: i64 = sqlx::query_scalar(locks).fetch_one(database.pool()).await.unwrap();
    assert_eq!(locks, 0);
}

#[tokio::test]
async fn the_inbox_gets_no_daily_partitions() {
    let database = migrated().await;
    sqlx::raw_sql("select mesh.ensure_partitions(1)").execute(database.pool()).await.unwrap();
    let partitions = "select inhrelid::regclass::text from pg_inherits where inhparent = 'mesh.inbox'::regclass";
    let partitions: Vec<String> = sqlx::query_scalar(partitions).fetch_all(database.pool()).await.unwrap();
    assert_eq!(partitions, ["mesh.inbox_default"]);
}

#[tokio::test]
async fn an_index_whose_build_failed_is_built_again() {
    let (database, options) = without_service().await;
    let before = "drop index mesh.inbox_default_by_time;
                  delete from mesh._sqlx_migrations where description = 'inbox expiry index';
                  insert into mesh.inbox (event_id, subscriber) values (gen_random_uuid(), 'a'), (gen_random_uuid(), 'a')";
    sqlx::raw_sql(before).execute(database.pool()).await.unwrap();
    let failing = "create unique index concurrently inbox_default_by_time on mesh.inbox_default (subscriber)";
    sqlx::raw_sql(failing).execute(database.pool()).await.unwrap_err();
    migrate(&options, &Migrator::DEFAULT).await.unwrap();
    let valid = "select indisvalid from pg_index where indexrelid = 'mesh.inbox_default_by_time'::regclass";
    assert!(sqlx::query_scalar::<_, bool>(valid).fetch_one(database.pool()).await.unwrap());
}

#[tokio::test]
async fn an_older_build_runs_on_a_newer_schema_and_migrates_nothing() {
    let (database, options) = without_service().await;
    migrate(&options, &service(3)).await.unwrap();
    check_as(&options, &service(2)).await.unwrap();
    migrate(&options, &service(2)).await.unwrap();
    let tables: i64 = sqlx::query_scalar("select count(*) from pg_tables where tablename ~ '^t[0-9]$'")
        .fetch_one(database.pool())
        .await
        .unwrap();
    assert_eq!(tables, 3);
}

#[tokio::test]
async fn nothing_to_migrate_does_not_wait_for_the_lock() {
    let (_database, options) = without_service().await;
    migrate(&options, &service(1)).await.unwrap();
    let mut holder = PgConnection::connect_with(&options).await.unwrap();
    assert!(try_lock(&mut holder).await.unwrap());
    tokio::time::timeout(Duration::from_secs(60), migrate(&options, &service(1))).await.expect("it waits").unwrap();
}

#[tokio::test]
async fn a_newer_build_does_not_run_on_an_older_schema() {
    let (_database, options) = without_service().await;
    migrate(&options, &service(1)).await.unwrap();
    let SchemaError::Older { pending, .. } = check_as(&options, &service(3)).await.unwrap_err() else {
        unreachable!("two migrations are missing")
    };
    assert_eq!(pending, ["0002 table 2", "0003 table 3"]);
}

#[tokio::test]
async fn a_migration_that_was_edited_is_noticed() {
    let (_database, options) = without_service().await;
    migrate(&options, &service(1)).await.unwrap();
    let edited = Migration::new(1, "table 1".into(), MigrationType::Simple, "select 1".into_sql_str(), false);
    let error = check_as(&options, &Migrator::with_migrations(vec![edited])).await.unwrap_err();
    assert!(matches!(error, SchemaError::Changed { .. }), "{error}");
}

#[tokio::test]
async fn a_failing_migration_keeps_what_was_applied_before_it() {
    let (_database, options) = without_service().await;
    let mut migrations = service(1).migrations.into_owned();
    migrations.push(Migration::new(2, "broken".into(), MigrationType::Simple, "select nonsense".into_sql_str(), false));
    let broken = Migrator::with_migrations(migrations);
    assert!(matches!(migrate(&options, &broken).await.unwrap_err(), SchemaError::Migrate(_)));
    check_as(&options, &service(1)).await.unwrap();
    migrate(&options, &service(2)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_migration_that_has_to_wait_for_a_table_lets_others_use_it() {
    let (database, options) = without_service().await;
    migrate(&options, &service(1)).await.unwrap();
    let mut migrations = service(1).migrations.into_owned();
    let alter = "alter table t1 add column note text".into_sql_str();
    migrations.push(Migration::new(2, "a column".into(), MigrationType::Simple, alter, false));
    let mut reader = database.pool().begin().await.unwrap();
    sqlx::query("lock table t1 in access share mode").execute(&mut *reader).await.unwrap();
    let migrating = tokio::spawn(async move { migrate(&options, &Migrator::with_migrations(migrations)).await });
    sagamesh_testkit::wait::until("the migration to wait", Duration::from_secs(60), || async {
        let waiting = "select count(*) from pg_locks where not granted and relation = 't1'::regclass";
        let waiting: i64 = sqlx::query_scalar(waiting).fetch_one(database.pool()).await.unwrap();
        if waiting == 1 { Ok(()) } else { Err("it does not") }
    })
    .await
    .unwrap();
    let write = "set lock_timeout = '60s'; insert into t1 values (1)";
    sqlx::raw_sql(write).execute(database.pool()).await.unwrap();
    reader.commit().await.unwrap();
    migrating.await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn parallel_migrations_can_create_an_index_concurrently() {
    let (database, options) = without_service().await;
    let mut migrations = service(1).migrations.into_owned();
    let index = "create index concurrently t1_again on t1 (id)".into_sql_str();
    migrations.push(Migration::new(2, "an index".into(), MigrationType::Simple, index, true));
    let migrator = Migrator::with_migrations(migrations);
    let all = [(); 3].map(|()| migrate(&options, &migrator));
    let all = tokio::time::timeout(Duration::from_secs(60), futures_util::future::join_all(all)).await;
    all.expect("they wait for each other").into_iter().for_each(|migrated| migrated.unwrap());
    let valid = "select indisvalid from pg_index where indexrelid = 't1_again'::regclass";
    assert!(sqlx::query_scalar::<_, bool>(valid).fetch_one(database.pool()).await.unwrap());
}

#[tokio::test]
async fn a_first_migration_does_not_wait_for_a_report_on_other_tables() {
    let (database, options) = empty().await;
    let report = database.pool().begin_with("begin isolation level repeatable read; select 1").await.unwrap();
    let migrated = tokio::time::timeout(Duration::from_secs(60), migrate(&options, &service(1))).await;
    migrated.expect("it waits for the report").unwrap();
    report.rollback().await.unwrap();
    check_as(&options, &service(1)).await.unwrap();
}

#[tokio::test]
async fn an_upgrade_does_not_wait_for_its_own_lock_under_repeatable_read() {
    let (_database, options) = empty().await;
    let mut connection = PgConnection::connect_with(&options).await.unwrap();
    lenient(&MESH).run_direct(Some(44), &mut connection, false).await.unwrap();
    let options = options.options([("default_transaction_isolation", "repeatable read")]);
    let migrated = tokio::time::timeout(Duration::from_secs(60), migrate(&options, &Migrator::DEFAULT)).await;
    migrated.expect("it waits for itself").unwrap();
}

#[tokio::test]
async fn every_table_and_partition_has_a_replica_identity_after_the_upgrade() {
    let (database, options) = empty().await;
    let mut connection = PgConnection::connect_with(&options).await.unwrap();
    lenient(&MESH).run_direct(Some(8), &mut connection, false).await.unwrap();
    sqlx::raw_sql("select mesh.ensure_partitions(0)").execute(&mut connection).await.unwrap();
    migrate(&options, &Migrator::DEFAULT).await.unwrap();
    sqlx::raw_sql("select mesh.ensure_partitions(1)").execute(&mut connection).await.unwrap();
    let without = "select relname::text from pg_class c
                   where relnamespace = 'mesh'::regnamespace and relkind in ('r', 'p') and relreplident <> 'f'
                     and not exists (select from pg_index where indrelid = c.oid and indisprimary)";
    assert_eq!(sqlx::query_scalar::<_, String>(without).fetch_all(database.pool()).await.unwrap(), [""; 0]);
}

#[tokio::test]
async fn a_role_that_could_read_the_dead_letters_can_check_a_claim_after_the_upgrade() {
    let (_database, options) = empty().await;
    let mut connection = PgConnection::connect_with(&options).await.unwrap();
    lenient(&MESH).run_direct(Some(46), &mut connection, false).await.unwrap();
    let grants =
        "grant usage on schema mesh to pg_database_owner; grant select on mesh.dead_letter to pg_database_owner;
                  alter default privileges revoke execute on functions from public";
    sqlx::raw_sql(grants).execute(&mut connection).await.unwrap();
    migrate(&options, &Migrator::DEFAULT).await.unwrap();
    let blocked = "insert into mesh.subscriber (name, keeps_key_order) values ('a', true), ('b', true);
                   insert into mesh.dead_letter (subscriber, event_id, event_type, partition_key, state, reason, detail, attempts,
                                                 subject, headers, payload, stream_sequence, build)
                   values ('a', gen_random_uuid(), '', 'k', 'dead', 'rejected', '', 1, '', '', '', 1, '');
                   set role pg_database_owner";
    sqlx::raw_sql(blocked).execute(&mut connection).await.unwrap();
    let must_wait = "select exists (select from mesh.must_wait('b', 'k', gen_random_uuid()))";
    assert!(sqlx::query_scalar::<_, bool>(must_wait).fetch_one(&mut connection).await.unwrap());
}
