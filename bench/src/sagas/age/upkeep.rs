//! Counts what the background work of a service costs on an aged database, from its start until the janitor is done.

use std::time::Duration;

use anyhow::ensure;
use sagamesh_testkit::wait;
use serde::{Deserialize, Serialize};

use crate::sagas::databases::{BUSINESS, Databases};

const PATIENCE: Duration = Duration::from_secs(120);
/// An idle session of PostgreSQL reports its statistics within ten seconds.
const STATISTICS_DELAY: Duration = Duration::from_secs(12);

const HAS_SETTLED: &str = "
    select exists (select from mesh.reconcile_state where finished_at is not null and lost = 0)
       and exists (select from pg_stat_user_tables where relid = 'mesh.saga_step'::regclass and n_tup_del > 0)";

/// Reads of `outbox_sent` are left out, because reconcile makes them.
const COUNTS: &str = "
    select (select count(*) from pg_inherits where inhparent in ('mesh.inbox'::regclass, 'mesh.outbox_sent'::regclass)),
           (select sum(seq_tup_read + idx_tup_fetch - n_tup_del)::bigint from pg_stat_user_tables
            where schemaname = 'mesh' and relname ~ '^(inbox|saga_|request|idempotency|scheduled|key_version)'),
           (select count(*) from mesh.inbox where settled_at < now() - interval '28 days 1 hour')";

#[derive(Debug, Default, Clone, Copy, Serialize, Deserialize)]
pub(in crate::sagas) struct Upkeep {
    pub(in crate::sagas) partitions: i64,
    /// Beyond those that were removed.
    pub(in crate::sagas) rows_read: i64,
}

impl Upkeep {
    /// Waits for the first round of each service, and counts in the database of `orders`.
    pub(in crate::sagas) async fn measure(databases: &Databases) -> anyhow::Result<Self> {
        for name in BUSINESS {
            let pool = sqlx::PgPool::connect(&databases.url(name)).await?;
            let settled = wait::until("the janitor and reconcile", PATIENCE, || async {
                match sqlx::query_scalar::<_, bool>(HAS_SETTLED).fetch_one(&pool).await {
                    Ok(true) => Ok(()),
                    other => Err(format!("{name}: {other:?}")),
                }
            });
            settled.await?;
        }
        tokio::time::sleep(STATISTICS_DELAY).await;
        let (partitions, rows_read, expired): (i64, i64, i64) =
            sqlx::query_as(COUNTS).fetch_one(&mut databases.connect("orders").await?).await?;
        ensure!(expired == 0, "the janitor has left {expired} expired rows in the inbox");
        Ok(Self { partitions, rows_read })
    }
}
