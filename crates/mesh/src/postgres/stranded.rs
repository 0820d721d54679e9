//! Terminates transactions that are stranded because the database's clock was set back.
//!
//! PostgreSQL schedules its timeouts and deadlock checks by the wall clock. When that is set back, running timers fire late by
//! the whole step. Until then deadlocks persist, as do the locks of an unresponsive process, and deliveries that need those
//! rows use up their attempts.

use std::sync::Arc;
use std::time::Duration;

use sqlx::{Connection, PgConnection, PgExecutor, PgPool};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::base::context::ServiceContext;

/// The interval between checks.
const EVERY: Duration = Duration::from_secs(10);

/// How long a check may take, including the wait for a connection.
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);

/// Terminates stranded sessions until `soft` is cancelled. A delivery sees that as an outage, and is rolled back and redelivered.
pub(crate) async fn watch(pool: PgPool, context: Arc<ServiceContext>, soft: CancellationToken) {
    let looks = async {
        loop {
            sleep(EVERY).await;
            // This is one statement that writes nothing, so it is safe to cancel.
            let looked = timeout(CHECK_TIMEOUT, look(&pool)).await.unwrap_or(Err(sqlx::Error::PoolTimedOut));
            if let Some(sessions @ 1..) = context.background.record("stranded transactions", looked) {
                tracing::warn!(sessions, "the database's clock was put back; transactions from before were ended");
            }
        }
    };
    soft.run_until_cancelled(looks).await;
}

async fn look(pool: &PgPool) -> sqlx::Result<i64> {
    match end(pool).await {
        // The stranded transactions may have exhausted the pool.
        Err(sqlx::Error::PoolTimedOut) if pool.size() == pool.options().get_max_connections() => {
            let mut apart = PgConnection::connect_with(&pool.connect_options()).await?;
            let ended = end(&mut apart).await?;
            apart.close().await?;
            Ok(ended)
        }
        ended => ended,
    }
}

/// Terminates stranded sessions of all replicas, but not of other users of the role. Only sessions that wait for a lock or for
/// their client are affected, never a commit. Clock steps under five seconds are ignored.
async fn end(executor: impl PgExecutor<'_>) -> sqlx::Result<i64> {
    let end = sqlx::query_scalar!(
        r#"
        select count(*) filter (where pg_terminate_backend(pid)) as "ended!"
        from pg_stat_activity
        where datname = current_database() and usename = current_user and application_name = current_setting('application_name')
          and greatest(xact_start, state_change) > clock_timestamp() + interval '5 seconds'
          and (wait_event_type = 'Lock' or state like 'idle in transaction%')
        "#
    );
    end.fetch_one(executor).await
}
