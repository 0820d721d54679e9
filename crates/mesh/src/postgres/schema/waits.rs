//! Says which transactions a migration waits for.

use std::convert::Infallible;
use std::time::Duration;

use sqlx::{Connection, PgConnection};

use super::Target;

/// The interval between checks, and the time before the first.
const EVERY: Duration = Duration::from_secs(1);

/// Runs `work`, whose statements are on the backend `pid`, and logs each transaction for which that backend waits.
pub(super) async fn reported<T>(target: &impl Target, pid: i32, work: impl Future<Output = T>) -> T {
    let reporting = async {
        let Err(error) = report(target, pid).await;
        tracing::warn!(%error, "the migration takes long, and the database does not say whether it waits");
        std::future::pending().await
    };
    tokio::select! {
        ended = work => ended,
        never = reporting => never,
    }
}

/// It needs a connection of its own. A statement in the transaction of the migration lock would make a concurrent index wait
/// for that transaction.
async fn report(target: &impl Target, pid: i32) -> sqlx::Result<Infallible> {
    tokio::time::sleep(EVERY).await;
    let mut connection = PgConnection::connect_with(&target.options()).await?;
    let mut reported = Vec::new();
    loop {
        for Blocker { pid, role, application } in blockers(&mut connection, pid).await? {
            if !reported.contains(&pid) {
                reported.push(pid);
                tracing::warn!(
                    pid,
                    role,
                    application,
                    "the migration waits until another session's transaction ends; `select pg_terminate_backend({pid})` would end it"
                );
            }
        }
        tokio::time::sleep(EVERY).await;
    }
}

/// A session, with only the columns that PostgreSQL shows to every role.
#[derive(Debug)]
struct Blocker {
    pid: i32,
    role: Option<String>,
    application: Option<String>,
}

async fn blockers(connection: &mut PgConnection, pid: i32) -> sqlx::Result<Vec<Blocker>> {
    let select = sqlx::query_as!(
        Blocker,
        r#"
        select pid as "pid!", usename::text as role, application_name as application
        from pg_stat_activity where pid = any (pg_blocking_pids($1))
        "#,
        pid
    );
    select.fetch_all(connection).await
}
