//! Reports the outbox's dead rows, and the transaction that prevents vacuum from removing them.
//!
//! Every event leaves a dead row. PostgreSQL removes none that the oldest open transaction might still see, whichever table
//! that transaction reads, and every outbox read has to skip them all.

use std::sync::Arc;
use std::time::Duration;

use sqlx::PgPool;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::base::context::ServiceContext;
use crate::base::metrics;

/// The interval between checks.
const EVERY: Duration = Duration::from_secs(30);

/// The age at which an open transaction is logged.
const OLD: Duration = Duration::from_secs(60);

/// The session with the oldest open transaction.
#[derive(Debug, Clone, PartialEq)]
struct Holder {
    pid: i32,
    application_name: String,
    /// The state and age of another role's session are visible only to members of `pg_read_all_stats`.
    state: Option<String>,
    seconds: Option<f64>,
    /// The transaction id that the session holds, which distinguishes this transaction from its next.
    xid: String,
}

/// A transaction that is tracked across checks.
#[derive(Debug)]
struct Seen {
    pid: i32,
    xid: String,
    since: Instant,
    is_logged: bool,
}

/// Updates the gauges until `soft` is cancelled, and logs sessions that hold back vacuum for long.
pub(crate) async fn watch(pool: PgPool, context: Arc<ServiceContext>, soft: CancellationToken) {
    let mut seen = None;
    while soft.run_until_cancelled(tokio::time::sleep(EVERY)).await.is_some() {
        let looked = async { Ok::<_, sqlx::Error>((dead_tuples(&pool).await?, holder(&pool).await?)) };
        if let Some((dead, holder)) = context.background.record("dead rows", context.links.bound(looked).await) {
            metrics::outbox_dead_tuples(dead, follow(&mut seen, holder, Instant::now()));
        }
    }
}

/// Returns the oldest transaction's age, as the server reports it or since it was first seen. Logs it once when it is old.
fn follow(seen: &mut Option<Seen>, holder: Option<Holder>, now: Instant) -> Duration {
    let Some(Holder { pid, application_name, state, seconds, xid }) = holder else {
        *seen = None;
        return Duration::ZERO;
    };
    let known = seen.take().filter(|seen| seen.pid == pid && seen.xid == xid);
    let seen = seen.insert(known.unwrap_or(Seen { pid, xid, since: now, is_logged: false }));
    let reported = Duration::try_from_secs_f64(seconds.unwrap_or_default()).unwrap_or_default();
    let age = reported.max(now - seen.since);
    if age >= OLD && !seen.is_logged {
        seen.is_logged = true;
        let state = state.as_deref().unwrap_or("not visible to this role");
        tracing::warn!(pid, application_name, state, ?age, "an old transaction keeps dead rows from being removed");
    }
    age
}

/// Counts the dead rows of the tables that every published event changes.
async fn dead_tuples(pool: &PgPool) -> sqlx::Result<u64> {
    let dead = sqlx::query_scalar!(
        r#"
        select coalesce(sum(n_dead_tup), 0)::bigint as "dead!"
        from pg_stat_user_tables
        where schemaname = 'mesh' and relname in ('outbox', 'outbox_lease', 'outbox_relay', 'outbox_dead')
        "#
    )
    .fetch_one(pool)
    .await?;
    Ok(dead.unsigned_abs())
}

/// Finds the oldest transaction. Sessions without a user are the server's own and hold nothing back; those without a database
/// are replicas.
async fn holder(pool: &PgPool) -> sqlx::Result<Option<Holder>> {
    sqlx::query_as!(
        Holder,
        r#"
        select a.pid as "pid!", coalesce(a.application_name, '') as "application_name!", a.state,
               extract(epoch from clock_timestamp() - a.xact_start)::float8 as seconds, held.xid::text as "xid!"
        from pg_stat_activity a
        cross join lateral (values (a.backend_xid), (a.backend_xmin)) held (xid)
        where held.xid is not null and a.usesysid is not null and a.pid <> pg_backend_pid()
          and (a.datname = current_database() or a.datname is null)
        order by age(held.xid) desc
        limit 1
        "#
    )
    .fetch_optional(pool)
    .await
}

#[cfg(test)]
mod tests {
    use std::str::FromStr;

    use sqlx::postgres::PgConnectOptions;
    use sqlx::{Connection, PgConnection};

    use super::*;
    use crate::postgres::schema;

    #[tokio::test]
    async fn the_session_that_keeps_dead_rows_is_named() {
        let database = schema::migrated().await;
        let options = PgConnectOptions::from_str(database.url()).unwrap().application_name("monthly report");
        let mut report = PgConnection::connect_with(&options).await.unwrap();
        sqlx::raw_sql("begin isolation level repeatable read; select 1").execute(&mut report).await.unwrap();

        let mut service = database.pool().acquire().await.unwrap();
        for statement in [
            "insert into mesh.outbox (bucket_group, event_id, subject, event_type, partition_key, key_version, headers, payload)
             select 0, gen_random_uuid(), 's', 't', 'key', n, '[]', '' from generate_series(1, 20) n",
            "delete from mesh.outbox",
            // A session reports what it did up to a minute later.
            "select pg_stat_force_next_flush()",
        ] {
            sqlx::query(statement).execute(&mut *service).await.unwrap();
        }
        assert!(dead_tuples(database.pool()).await.unwrap() >= 20);
        let holder = holder(database.pool()).await.unwrap().unwrap();
        assert_eq!(
            (holder.application_name.as_str(), holder.state.as_deref()),
            ("monthly report", Some("idle in transaction"))
        );
        assert!(holder.seconds.is_some());
    }

    #[test]
    fn a_hidden_transaction_age_counts_from_its_first_sighting() {
        let transaction = |xid: &str, seconds| {
            Some(Holder { pid: 7, application_name: String::new(), state: None, seconds, xid: xid.to_owned() })
        };
        let begun = Instant::now();
        let mut seen = None;
        let mut age = |holder, after| follow(&mut seen, holder, begun + Duration::from_secs(after)).as_secs();
        assert_eq!(age(transaction("1", None), 0), 0);
        assert_eq!(age(transaction("1", None), 90), 90);
        assert_eq!(age(transaction("2", None), 120), 0, "the session has begun another one");
        assert_eq!(age(transaction("2", Some(600.0)), 150), 600);
        assert_eq!(age(None, 180), 0);
    }
}
