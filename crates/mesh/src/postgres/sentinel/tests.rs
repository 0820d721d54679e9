//! Tests the sentinel on the cases that it shares with the libraries.

use sagamesh_testkit::{Postgres, PostgresOptions, wait};
use serde::Deserialize;
use sqlx::{AssertSqlSafe, Connection};

use super::*;
use crate::base::shared_cases;

#[derive(Deserialize)]
struct Refusal {
    code: String,
    message: String,
    is_busy: bool,
}

#[derive(Deserialize)]
struct Session {
    name: String,
    statement: String,
    wait_event: String,
    is_ended: bool,
}

async fn until_waiting(pool: &PgPool, session: &Session) -> Backend {
    let select = "select pid, backend_start from pg_stat_activity where query = $1 and wait_event = $2";
    let find = || sqlx::query_as(select).bind(&session.statement).bind(&session.wait_event).fetch_one(pool);
    wait::until(&session.name, Duration::from_secs(300), find).await.unwrap()
}

#[tokio::test]
async fn the_same_errors_mean_busy_and_the_same_sessions_are_ended_as_in_the_libraries() {
    let postgres = Postgres::start(PostgresOptions::new().without_fsync()).await.unwrap();
    postgres.execute("alter system set synchronous_standby_names = 'absent'").await.unwrap();
    postgres.restart().await.unwrap();
    let url = postgres.url("postgres");
    let pool = PgPool::connect(&url).await.unwrap();
    for case in shared_cases::read::<Refusal>("silence-cases.json", "errors") {
        let raise = format!("do $$ begin raise '{}' using errcode = '{}'; end $$", case.message, case.code);
        let error = sqlx::raw_sql(AssertSqlSafe(raise)).execute(&pool).await.unwrap_err();
        assert_eq!(is_busy(&error), case.is_busy, "{error}");
    }
    for case in shared_cases::read::<Session>("silence-cases.json", "sessions") {
        let mut silent = PgConnection::connect(&url).await.unwrap();
        let backend = tokio::select! {
            Err(error) = sqlx::raw_sql(AssertSqlSafe(case.statement.clone())).execute(&mut silent) => panic!("{error}"),
            backend = until_waiting(&pool, &case) => backend,
        };
        let ended = terminate(&mut pool.acquire().await.unwrap(), &[backend], Duration::ZERO).await.unwrap();
        assert_eq!(ended, i64::from(case.is_ended), "{}", case.name);
    }
}
