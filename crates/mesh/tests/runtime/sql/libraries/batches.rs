//! A handler in a library's batch sees no session state of the handler before it, and the connection keeps its own.

use serde_json::{Value, json};
use sqlx::{Acquire, PgConnection};

use super::{APPLY, CLAIM, call, state, tickets};
use crate::world::{database, execute};

const RESET: &str = "select mesh.reset_session($1)";

const SESSION: &str = "select concat_ws(' | ', nullif(current_setting('app.tenant', true), ''), current_setting('app.region'),
    current_user = session_user, current_setting('TimeZone'), current_setting('synchronous_commit'), to_regclass('scratch'),
    (select name from pg_cursors where name = 'pages'))";

/// Claims two deliveries, and returns the survey of the session.
async fn claim(db: &mut PgConnection) -> Value {
    let list = tickets(db, &[7, 8], json!({})).await;
    call(db, CLAIM, list).await.unwrap();
    serde_json::from_str(&text(db, "select mesh.survey_session()").await).unwrap()
}

async fn text(db: &mut PgConnection, query: &'static str) -> String {
    sqlx::query_scalar(query).fetch_one(db).await.unwrap()
}

async fn run(db: &mut PgConnection, statements: &'static str) -> Result<(), String> {
    sqlx::raw_sql(statements).execute(db).await.map(drop).map_err(state)
}

#[tokio::test]
async fn settings_role_cursors_and_temporary_tables_end_with_their_handler() {
    let database = database().await;
    let schema =
        "create table stock (region text); create policy own on stock using (region = current_setting('app.region'));
                  grant usage on schema mesh to pg_database_owner";
    execute(database.pool(), schema).await;
    let mut db = database.pool().acquire().await.unwrap();
    run(&mut db, "set time zone 'America/Lima'; set app.region = 'eu'").await.unwrap();

    let mut tx = db.begin().await.unwrap();
    let survey = claim(&mut tx).await;
    let first = "set local app.tenant = 'acme'; set local app.region = 'us'; set local time zone 'Asia/Tokyo';
                 set local synchronous_commit = remote_apply; create temporary table scratch (n int) on commit drop;
                 declare pages cursor for select 1; set local role pg_database_owner";
    for handler in [first, "set local synchronous_commit = off"] {
        run(&mut tx, handler).await.unwrap();
        call(&mut tx, RESET, survey.clone()).await.unwrap();
        assert_eq!(text(&mut tx, SESSION).await, "eu | t | America/Lima | remote_apply");
    }
    call(&mut tx, APPLY, json!({ "effects": [[], []] })).await.unwrap();
    tx.commit().await.unwrap();
    assert_eq!(text(&mut db, SESSION).await, "eu | t | America/Lima | on");
}

#[tokio::test]
async fn constraints_are_checked_at_the_end_of_each_handler_and_keep_their_modes() {
    let database = database().await;
    let schema = "create table parent (n int primary key, code int unique deferrable initially immediate);
                  create table child (n int references parent deferrable initially deferred)";
    execute(database.pool(), schema).await;
    let sound = "insert into child values (1); insert into parent values (1, 1); set constraints all deferred";
    for (second, error_of_handler, error_of_reset) in [
        ("insert into child values (2)", None, Some("23503")),
        ("insert into parent values (2, 1)", Some("23505"), Some("25P02")),
    ] {
        let mut tx = database.pool().begin().await.unwrap();
        let survey = claim(&mut tx).await;
        run(&mut tx, sound).await.unwrap();
        call(&mut tx, RESET, survey.clone()).await.unwrap();
        assert_eq!(run(&mut tx, second).await.err().as_ref().map(|error| &error[..5]), error_of_handler);
        assert_eq!(call(&mut tx, RESET, survey).await.err().as_ref().map(|error| &error[..5]), error_of_reset);
        tx.rollback().await.unwrap();
    }
}

#[tokio::test]
async fn no_claim_commits_between_two_handlers() {
    let database = database().await;
    let mut tx = database.pool().begin().await.unwrap();
    let survey = claim(&mut tx).await;
    call(&mut tx, RESET, survey).await.unwrap();
    let error = state(tx.commit().await.unwrap_err());
    assert!(error.starts_with("2D000 "), "{error}");
}
