//! Tests the repository's routines, and the migrations that are written from small sources, on a real PostgreSQL.

use sqlx::migrate::MigrationType;
use sqlx::{AssertSqlSafe, SqlSafeStr};

use super::sources::Source;
use super::steps::Step;
use super::*;

const ONE: &str = "create or replace function mesh.one(a integer) returns integer language sql return 1;";

async fn find(migrator: &Migrator, released: i64, sources: &[Source<'_>]) -> anyhow::Result<Vec<Step>> {
    let database = sagamesh_testkit::database("empty", |_| async { Ok::<_, sqlx::Error>(()) }).await.unwrap();
    let mut connection = PgConnection::connect(database.url()).await.unwrap();
    changes::find(&mut connection, migrator, released, sources).await
}

/// Migrations with these texts, which are numbered from 1 and all named `some_change`.
fn history(texts: &[&str]) -> Migrator {
    let migration = |(text, version): (&&str, i64)| {
        let sql = AssertSqlSafe((*text).to_owned()).into_sql_str();
        Migration::new(version, "some change".into(), MigrationType::Simple, sql, false)
    };
    in_schema_mesh(Migrator::with_migrations(texts.iter().zip(1..).map(migration).collect()))
}

/// The statements of the migration that follows a released and an unreleased one. Checks that nothing is left to do after it.
async fn next(released: &str, unreleased: &str, sources: &[&str]) -> Result<Vec<String>, String> {
    let sources = sources::split("a.sql", &sources.join("\n"));
    let steps = find(&history(&[released, unreleased]), 1, &sources).await.map_err(|error| format!("{error:#}"))?;
    let left = find(&history(&[released, unreleased, &migration(&steps)]), 1, &sources).await.unwrap();
    assert!(left.is_empty(), "{left:?}");
    Ok(steps.into_iter().map(|step| step.sql).collect())
}

fn granted(source: &str, signature: &str) -> String {
    format!("{source}\ngrant execute on routine {signature} to public;")
}

#[tokio::test]
async fn a_migrated_database_has_exactly_the_routines_of_the_sources() {
    let tree = Tree::read().unwrap();
    let migrator = migrator(&tree::root()).await.unwrap();
    let steps = find(&migrator, last_released().unwrap(), &sources::read(&tree)).await.unwrap();
    let missing: Vec<&str> = steps.iter().map(|step| step.title.as_str()).collect();
    assert!(missing.is_empty(), "run `cargo xtask routines NAME`, because no migration does this: {missing:#?}");
}

#[tokio::test]
async fn only_a_routine_that_postgres_stores_differently_is_replaced() {
    let respelled = "-- Why.\ncreate or replace function mesh.one(a int4)\nreturns int language sql\nreturn 1;";
    assert_eq!(next(ONE, "", &[respelled]).await.unwrap(), [""; 0]);
    let edits = [("return 1", "return 2"), ("sql", "sql set jit = off"), ("a integer", "a integer default 0")];
    for changed in edits.map(|(old, new)| ONE.replace(old, new)) {
        assert_eq!(next(ONE, "", &[&changed]).await.unwrap(), [changed]);
    }
}

#[tokio::test]
async fn a_change_gets_its_own_source_when_the_sources_are_not_sorted_by_name() {
    let other = ONE.replace("mesh.one", "mesh.also");
    let changed = ONE.replace("return 1", "return 2");
    assert_eq!(next(&format!("{ONE}\n{other}"), "", &[&changed, &other]).await.unwrap(), [changed]);
}

#[tokio::test]
async fn a_comment_is_added_and_removed() {
    let commented = format!("{ONE}\ncomment on function mesh.one is 'One';");
    assert_eq!(next(ONE, "", &[&commented]).await.unwrap(), [commented.as_str()]);
    let removal = format!("{ONE}\ncomment on routine mesh.one(integer) is null;");
    assert_eq!(next(&commented, "", &[ONE]).await.unwrap(), [removal]);
}

#[tokio::test]
async fn new_routines_follow_those_they_call_and_are_granted_unless_they_run_as_their_owner() {
    let caller =
        "create or replace function mesh.two() returns integer language sql security definer return mesh.one(0);";
    assert_eq!(next("", "", &[caller, ONE]).await.unwrap(), [granted(ONE, "mesh.one(integer)"), caller.to_owned()]);
}

#[tokio::test]
async fn an_unreleased_routine_can_change_its_arguments_and_its_result() {
    let drop = "drop routine mesh.one(integer);";
    let longer = ONE.replace("a integer", "a integer, b text default ''");
    assert_eq!(next("", ONE, &[&longer]).await.unwrap(), [drop.to_owned(), granted(&longer, "mesh.one(integer,text)")]);
    let wider = ONE.replace("returns integer", "returns bigint");
    assert_eq!(next("", ONE, &[&wider]).await.unwrap(), [format!("{drop}\n{}", granted(&wider, "mesh.one(integer)"))]);
}

#[tokio::test]
async fn a_routine_is_dropped_after_its_last_caller_has_changed() {
    let caller = "create or replace function mesh.two() returns integer language sql return mesh.one(0);";
    let before = format!("{ONE}\n{caller}");
    let changed = caller.replace("mesh.one(0)", "1");
    assert_eq!(next("", &before, &[&changed]).await.unwrap(), [changed.as_str(), "drop routine mesh.one(integer);"]);
    assert_eq!(next("", &before, &[caller]).await.unwrap_err(), "a.sql:1: function mesh.one(integer) does not exist");
}

#[tokio::test]
async fn a_released_routine_keeps_every_call_valid() {
    let released = ONE.replace("a integer", "a integer default 0");
    let edits = [
        ("mesh.one", "mesh.uno"),
        ("a integer", "a bigint"),
        ("a integer", "b integer"),
        (" default 0", ""),
        ("returns integer", "returns bigint"),
    ];
    for (old, new) in edits {
        let error = next(&released, "", &[&released.replace(old, new)]).await.unwrap_err();
        assert!(error.starts_with("mesh.one(integer) has been released"), "{new}: {error}");
    }
    let dropped_by_hand = next(ONE, "drop function mesh.one", &[]).await.unwrap_err();
    assert!(dropped_by_hand.starts_with("mesh.one(integer) has been released"), "{dropped_by_hand}");
    let overload = ONE.replace("a integer", "a integer, b text default ''");
    let error = next(ONE, "", &[ONE, &overload]).await.unwrap_err();
    assert!(error.ends_with("ambiguous between mesh.one(integer) and mesh.one(integer,text)"), "{error}");
}

#[tokio::test]
async fn a_released_routine_is_dropped_only_after_a_release_has_called_it_unused() {
    let mark = "comment on function mesh.one is 'Unused since 0.2.0';";
    assert!(next(ONE, mark, &[]).await.unwrap_err().contains("has been released"));
    assert_eq!(next(&format!("{ONE}\n{mark}"), "", &[]).await.unwrap(), ["drop routine mesh.one(integer);"]);
}

#[tokio::test]
async fn a_faulty_source_is_refused_with_its_line() {
    let twice = next("", "", &[ONE, ONE]).await.unwrap_err();
    assert_eq!(twice, "a.sql:2: function \"one\" already exists with same argument types");
    let table = next("", "", &[ONE, "create table mesh.t ();"]).await.unwrap_err();
    assert!(table.starts_with("a.sql:2: a source must begin with"), "{table}");
}

#[test]
fn only_an_unreleased_generated_migration_of_the_same_name_is_written_again() {
    let taken = |newest: &str, name: &str, released: i64| {
        let mut migrator = history(&[ONE, newest]);
        (take_version(&mut migrator, name, released), migrator.iter().count())
    };
    assert_eq!(taken(GENERATED, "some_change", 1), (2, 1));
    assert_eq!(taken(GENERATED, "another_change", 1), (3, 2));
    assert_eq!(taken(GENERATED, "some_change", 2), (3, 2));
    assert_eq!(taken(ONE, "some_change", 1), (3, 2));
}
