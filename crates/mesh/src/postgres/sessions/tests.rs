//! Tests the runtime's database sessions.

use sagamesh_testkit::TestDatabase;
use sqlx::Connection;
use sqlx::postgres::PgPoolOptions;

use super::*;
use crate::postgres::schema;

const BEGIN: Begin = Begin { general: "begin", without_timeout: "begin; set local statement_timeout = '7min'" };

/// A pool of four, of which one connection is kept.
async fn keeping(database: &TestDatabase) -> Sessions {
    let pool = PgPoolOptions::new().max_connections(4).connect(database.url()).await.unwrap();
    let sessions = Sessions::over(pool, Links::default());
    sqlx::raw_sql("create table note (text text primary key)").execute(sessions.pool()).await.unwrap();
    sessions
}

async fn note(connection: &mut PgConnection, text: &str) -> sqlx::Result<()> {
    sqlx::query("insert into note values ($1)").bind(text).execute(connection).await.map(drop)
}

async fn notes(database: &TestDatabase) -> Vec<String> {
    sqlx::query_scalar("select text from note order by text").fetch_all(database.pool()).await.unwrap()
}

/// A session in its second transaction.
async fn reused(sessions: &Sessions) -> Session {
    sessions.commit_after(sessions.begin(BEGIN).await.unwrap(), &[CHECK]).await.unwrap();
    let session = sessions.begin(BEGIN).await.unwrap();
    assert!(session.has_timeout.is_some(), "its connection was kept");
    session
}

#[tokio::test]
async fn a_kept_connection_commits_and_rolls_back_like_any_other() {
    let database = schema::migrated().await;
    let sessions = keeping(&database).await;
    let mut session = reused(&sessions).await;
    note(&mut session, "committed").await.unwrap();
    sessions.commit_after(session, &[]).await.unwrap();

    let mut session = sessions.begin(BEGIN).await.unwrap();
    let mut nested = session.begin().await.unwrap();
    note(&mut nested, "nested").await.unwrap();
    nested.commit().await.unwrap();
    session.rollback().await.unwrap();

    let mut session = reused(&sessions).await;
    note(&mut session, "dropped").await.unwrap();
    drop(session);
    sessions.commit_after(reused(&sessions).await, &[CHECK]).await.unwrap();
    assert_eq!(notes(&database).await, ["committed"]);
}

#[tokio::test]
async fn a_swallowed_error_fails_the_commit_of_a_kept_connection() {
    let database = schema::migrated().await;
    let sessions = keeping(&database).await;
    let mut session = reused(&sessions).await;
    note(&mut session, "twice").await.unwrap();
    note(&mut session, "twice").await.unwrap_err();
    sessions.commit_after(session, &[CHECK]).await.unwrap_err();
    assert_eq!(notes(&database).await, [""; 0]);
}

#[tokio::test]
async fn a_kept_connection_that_was_lost_is_replaced() {
    let database = schema::migrated().await;
    let sessions = keeping(&database).await;
    let mut session = reused(&sessions).await;
    let backend: i32 = sqlx::query_scalar("select pg_backend_pid()").fetch_one(&mut *session).await.unwrap();
    sessions.commit_after(session, &[]).await.unwrap();
    sqlx::query("select pg_terminate_backend($1, 60000)").bind(backend).execute(database.pool()).await.unwrap();

    let mut session = sessions.begin(BEGIN).await.unwrap();
    note(&mut session, "after").await.unwrap();
    sessions.commit_after(session, &[]).await.unwrap();
    assert_eq!(notes(&database).await, ["after"]);
}

#[tokio::test]
async fn a_timeout_of_the_session_is_left_as_it_is() {
    let database = schema::migrated().await;
    let sessions = keeping(&database).await;
    let timeout = async |session: &mut Session| -> String {
        sqlx::query_scalar("show statement_timeout").fetch_one(&mut **session).await.unwrap()
    };
    let mut session = reused(&sessions).await;
    assert_eq!(timeout(&mut session).await, "7min");
    session.rollback().await.unwrap();

    let mut session = sessions.begin(BEGIN).await.unwrap();
    sqlx::raw_sql("set statement_timeout = '9min'").execute(&mut *session).await.unwrap();
    sessions.commit_after(session, &[]).await.unwrap();
    assert_eq!(timeout(&mut sessions.begin(BEGIN).await.unwrap()).await, "9min");
}

#[tokio::test]
async fn an_idle_connection_goes_back_to_a_pool_that_needs_it() {
    let database = schema::migrated().await;
    let sessions = keeping(&database).await;
    sessions.commit_after(reused(&sessions).await, &[]).await.unwrap();
    futures_util::future::try_join_all((0..4).map(|_| sessions.pool().acquire())).await.unwrap();
    assert!(sessions.transactions.take().is_none());
}
