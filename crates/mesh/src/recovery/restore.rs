//! Detects a dump that is still being loaded. Transactions redone on partly restored tables would decide wrongly.
//!
//! Recovery waits while `pg_restore` is connected, `psql` or a `COPY` writes, an index is being built, or the schema `mesh` lacks
//! its primary keys. It cannot see a pause of over a second between the steps of a script. A restore of only the data into a
//! freshly migrated database keeps the empty `mesh.history`, so nothing is compared.

use std::time::Duration;

use sqlx::PgPool;
use tokio::time::sleep;

/// A restore is invisible between two statements, so it counts as finished only after this many consecutive idle checks.
const IDLE_CHECKS: u32 = 10;

const CHECK_EVERY: Duration = Duration::from_millis(100);

/// Returns a sign that a restore is in progress, if there is one.
pub(super) async fn in_progress(pool: &PgPool) -> sqlx::Result<Option<String>> {
    if !is_reloaded(pool).await? {
        return Ok(None);
    }
    for _ in 0..IDLE_CHECKS {
        if let Some(sign) = sign(pool).await? {
            return Ok(Some(sign));
        }
        sleep(CHECK_EVERY).await;
    }
    Ok(None)
}

/// Whether the tables were recreated since they were last compared, or their record is not loaded yet. A restart or a promotion
/// keeps the cluster, the database and the table's file, and must not wait for an unrelated bulk load.
async fn is_reloaded(pool: &PgPool) -> sqlx::Result<bool> {
    let select = sqlx::query_scalar!(
        r#"
        select coalesce((select ((string_to_array(incarnation, '/'))[2:] <> (string_to_array(mesh.incarnation(), '/'))[2:]
                                 or split_part(lineage, '/', 1) <> split_part(mesh.lineage(), '/', 1)) is true
                         from mesh.history limit 1), true) as "is_reloaded!"
        "#
    );
    select.fetch_one(pool).await
}

/// Finds signs of a restore, using only what PostgreSQL shows every role about other sessions. A serial restore adds keys after
/// all rows. The lock mode distinguishes a loading `COPY` from a backup's.
async fn sign(pool: &PgPool) -> sqlx::Result<Option<String>> {
    let select = sqlx::query_scalar!(
        r#"
        with session as (
            select pid, application_name, pid in (select pid from pg_locks where mode in ('RowExclusiveLock', 'AccessExclusiveLock')) as writes
            from pg_stat_activity where datname = current_database()
        )
        select case
            when exists (select from session where application_name = 'pg_restore') then 'pg_restore is connected'
            when exists (select from session
                         where writes and (application_name = 'psql' or pid in (select pid from pg_stat_progress_copy)))
                then 'a table is being loaded'
            when exists (select from pg_stat_progress_create_index where datname = current_database()) then 'an index is being built'
            when to_regclass('mesh.inbox_pkey') is null or to_regclass('mesh.task_lease_pkey') is null
                then 'the tables of the schema mesh have no primary keys yet'
        end as sign
        "#
    );
    select.fetch_one(pool).await
}
