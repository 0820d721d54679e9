//! Puts statements into an order in which PostgreSQL accepts them.
//!
//! A routine in the language SQL can only be created after those that it calls. Trying finds that order, so the sources can be
//! arranged for their reader.

use sqlx::{AssertSqlSafe, Connection, PgConnection};

/// The statements that concern one routine.
#[derive(Debug, Clone)]
pub(super) struct Step {
    /// Names the step in messages.
    pub(super) title: String,
    pub(super) sql: String,
}

/// Executes the steps, and returns their indexes in the order in which they have succeeded. A step that fails is tried again after
/// the others.
pub(super) async fn execute(connection: &mut PgConnection, steps: &[Step]) -> anyhow::Result<Vec<usize>> {
    let mut done = Vec::new();
    while done.len() < steps.len() {
        let done_before = done.len();
        let mut errors = Vec::new();
        for (index, step) in steps.iter().enumerate() {
            if done.contains(&index) {
                continue;
            }
            let mut attempt = connection.begin().await?;
            match sqlx::raw_sql(AssertSqlSafe(step.sql.as_str())).execute(&mut *attempt).await {
                Ok(_) => {
                    attempt.commit().await?;
                    done.push(index);
                }
                Err(sqlx::Error::Database(error)) => {
                    attempt.rollback().await?;
                    errors.push(format!("{}: {}", step.title, error.message()));
                }
                Err(error) => return Err(error.into()),
            }
        }
        anyhow::ensure!(done.len() > done_before, "{}", errors.join("\n"));
    }
    Ok(done)
}
