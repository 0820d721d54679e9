//! Transactions that the database's clock has left in the future.
//!
//! PostgreSQL's time-outs and its search for deadlocks are due by the clock of its machine. When that is put back, those that were
//! running come late by the whole step. Until then a deadlock stands, and so do the locks of a process that has gone silent; whatever
//! needs their rows uses up its attempts.

use std::sync::Arc;
use std::time::Duration;

use sqlx::{Connection, PgConnection, PgExecutor, PgPool};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::base::context::ServiceContext;

/// How often is looked.
const EVERY: Duration = Duration::from_secs(10);

/// How long a look may take, with its wait for a connection.
const PATIENCE: Duration = Duration::from_secs(20);

/// Of all replicas, and of nobody else who uses the role. Only what waits for a lock or for its process: a commit is left alone. A
/// smaller step than five seconds is sat out.
const END: &str = "
    select count(*) filter (where pg_terminate_backend(pid))
    from pg_stat_activity
    where datname = current_database() and usename = current_user and application_name = current_setting('application_name')
      and greatest(xact_start, state_change) > clock_timestamp() + interval '5 seconds'
      and (wait_event_type = 'Lock' or state like 'idle in transaction%')";

/// Ends their sessions, until `soft`. To a delivery that is an outage: it is rolled back and comes again.
pub(crate) async fn watch(pool: PgPool, context: Arc<ServiceContext>, soft: CancellationToken) {
    let looks = async {
        loop {
            sleep(EVERY).await;
            // One statement that writes nothing, so that it may be given up.
            let looked = timeout(PATIENCE, look(&pool)).await.unwrap_or(Err(sqlx::Error::PoolTimedOut));
            if let Some(sessions @ 1..) = context.background.record("stranded transactions", looked) {
                tracing::warn!(sessions, "the database's clock was put back; transactions from before were ended");
            }
        }
    };
    soft.run_until_cancelled(looks).await;
}

async fn look(pool: &PgPool) -> sqlx::Result<i64> {
    match end(pool).await {
        // They may be what has used up the pool.
        Err(sqlx::Error::PoolTimedOut) if pool.size() == pool.options().get_max_connections() => {
            let mut apart = PgConnection::connect_with(&pool.connect_options()).await?;
            let ended = end(&mut apart).await?;
            apart.close().await?;
            Ok(ended)
        }
        ended => ended,
    }
}

async fn end(executor: impl PgExecutor<'_>) -> sqlx::Result<i64> {
    sqlx::query_scalar(END).fetch_one(executor).await
}
