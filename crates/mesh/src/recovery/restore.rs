//! Tells whether a dump is still being loaded. Transactions that are redone on half of the tables would decide wrongly.

use std::time::Duration;

use sqlx::PgPool;
use tokio::time::sleep;

/// A restore shows nothing between two statements, so it counts as finished only after this many looks in a row.
const QUIET_LOOKS: u32 = 10;

const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Whether the tables were created anew since they were last compared, or their record is not loaded yet. A restart and a
/// promotion keep the cluster, the database and the table's file, and must not wait for somebody's bulk load.
const IS_RELOADED: &str = "
    select coalesce((select ((string_to_array(incarnation, '/'))[2:] <> (string_to_array(mesh.incarnation(), '/'))[2:]
                             or split_part(lineage, '/', 1) <> split_part(mesh.lineage(), '/', 1)) is true
                     from mesh.history limit 1), true)";

/// Uses only what PostgreSQL shows any role of the sessions of others. A serial restore adds keys after all rows. The lock
/// tells a `COPY` that loads from that of a backup.
const SIGN: &str = "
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
    end";

/// What shows that a restore is at work, if anything does.
pub(super) async fn in_progress(pool: &PgPool) -> sqlx::Result<Option<String>> {
    if !sqlx::query_scalar::<_, bool>(IS_RELOADED).fetch_one(pool).await? {
        return Ok(None);
    }
    for _ in 0..QUIET_LOOKS {
        if let Some(sign) = sqlx::query_scalar::<_, Option<String>>(SIGN).fetch_one(pool).await? {
            return Ok(Some(sign));
        }
        sleep(LOOK_EVERY).await;
    }
    Ok(None)
}
