//! The rule of a plain schema, on the cases of `plain_schemas.sql` and `plain_reach.sql`.

use std::path::Path;

use sqlx::{Acquire, AssertSqlSafe, PgConnection};

use crate::world::database;

async fn why_not_plain(db: &mut PgConnection) -> Option<String> {
    sqlx::query_scalar("select mesh.why_not_plain()").fetch_one(db).await.unwrap()
}

async fn run(db: &mut PgConnection, statements: &str) {
    let outcome = sqlx::raw_sql(AssertSqlSafe(statements.to_owned())).execute(db).await;
    outcome.unwrap_or_else(|error| panic!("{statements}: {error}"));
}

fn read(path: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)).unwrap()
}

#[tokio::test]
async fn a_schema_is_plain_until_it_can_tell_a_shared_transaction() {
    check_cases(include_str!("plain_schemas.sql"), "none").await;
}

#[tokio::test]
async fn only_what_the_role_can_reach_is_judged() {
    check_cases(include_str!("plain_reach.sql"), "tenant").await;
}

/// The connection remembers the first schema as plain, so each case also shows that its change is noticed. A superuser makes the
/// changes, and `role` has the schema judged.
async fn check_cases(cases: &str, role: &str) {
    let as_superuser = |statements: &str| format!("reset role;\n{statements}\nset role {role}");
    let database = database().await;
    let mut db = database.pool().acquire().await.unwrap();
    let mut parts = cases.split("\n-- case: ");
    run(&mut db, &as_superuser(parts.next().unwrap())).await;
    for case in parts {
        assert_eq!(why_not_plain(&mut db).await, None);
        let (expected, change) = case.split_once('\n').unwrap();
        let mut tx = db.begin().await.unwrap();
        run(&mut tx, &as_superuser(change)).await;
        let reason = why_not_plain(&mut tx).await;
        let is_right = reason.as_ref().map_or(expected == "plain", |it| expected != "plain" && it.contains(expected));
        assert!(is_right, "{case}\ngot {reason:?}");
        tx.rollback().await.unwrap();
    }
}

#[tokio::test]
async fn an_unchanged_schema_is_not_judged_again() {
    let database = database().await;
    let mut db = database.pool().acquire().await.unwrap();
    // The fingerprint covers the routines too, so this one is broken by a setting.
    let breakable = "create or replace function mesh.why_no_plain_tables() returns text language sql
                     return nullif(current_setting('test.reason', true), '')";
    run(&mut db, breakable).await;
    assert_eq!(why_not_plain(&mut db).await, None);
    run(&mut db, "set test.reason = 'judged'; create table note (id integer); insert into note values (1)").await;
    assert_eq!(why_not_plain(&mut db).await, None);
    run(&mut db, "alter table note alter id set default 1").await;
    assert_eq!(why_not_plain(&mut db).await.as_deref(), Some("judged"));
}

#[tokio::test]
async fn the_schemas_of_the_shop_and_the_benchmark_are_plain() {
    let database = database().await;
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    for parent in ["migrations", "bench/lean/migrations"] {
        for service in ["orders", "inventory", "payments"] {
            let entries = std::fs::read_dir(root.join(parent).join(service)).unwrap();
            let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
            files.sort();
            let mut tx = database.pool().begin().await.unwrap();
            run(&mut tx, &format!("create schema {service}; set local search_path = {service}")).await;
            for file in files {
                run(&mut tx, &std::fs::read_to_string(file).unwrap().replace(" concurrently", "")).await;
            }
            assert_eq!(why_not_plain(&mut tx).await, None, "{parent}/{service}");
            tx.rollback().await.unwrap();
        }
    }
}

#[tokio::test]
async fn the_schema_is_judged_by_the_same_words_as_a_statement() {
    let database = database().await;
    let cases: serde_json::Value = serde_json::from_str(&read("libraries/plain-statements.json")).unwrap();
    let plain = serde_json::json!({ "statements": cases["plain"] });
    // These are about a statement's command, which an expression of the schema does not have.
    let of_commands = ["can catch an error", "does more than read and write rows", "is followed by another"];
    for case in cases["not_plain"].as_array().unwrap().iter().chain([&plain]) {
        let expected = case["reason"].as_str().filter(|reason| !of_commands.contains(reason));
        for statement in case["statements"].as_array().unwrap() {
            let judge = sqlx::query_scalar("select mesh.why_no_plain_words($1)").bind(statement.as_str());
            let reason: Option<String> = judge.fetch_one(database.pool()).await.unwrap();
            assert_eq!(reason.as_deref(), expected, "{statement}");
        }
    }
}
