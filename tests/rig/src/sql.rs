//! Changes a service's database, and waits for its contents.

use sagamesh_testkit::wait;
use sqlx::{AssertSqlSafe, PgPool};

use crate::PATIENCE;

/// Runs one or more statements.
pub async fn execute(pool: &PgPool, sql: &str) {
    sqlx::raw_sql(AssertSqlSafe(sql)).execute(pool).await.unwrap();
}

/// Waits until a query's one value has this text.
pub async fn until(pool: &PgPool, sql: &str, expected: impl ToString) {
    let expected = expected.to_string();
    let reached = wait::until(sql, PATIENCE, || async {
        let query = sqlx::query_scalar::<_, Option<String>>(AssertSqlSafe(format!("select ({sql})::text")));
        let found = query.fetch_one(pool).await.unwrap().unwrap_or_default();
        if found == expected { Ok(()) } else { Err(format!("{found:?} instead of {expected:?}")) }
    });
    reached.await.unwrap();
}
