//! The privileges that the runtime needs in its own schema. Some are first used during a recovery or a clean-up, long after a start
//! has succeeded without them.

use sqlx::PgPool;

use crate::base::errors::Refused;

/// The purpose of a pool's role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Service,
    Relay,
}

/// Refuses a role that lacks a privilege, with the statements that grant it.
pub(crate) async fn check(pool: &PgPool, purpose: Purpose) -> anyhow::Result<()> {
    let grants = missing(pool, purpose).await?;
    if grants.is_empty() {
        return Ok(());
    }
    Err(Refused(format!("the database role lacks privileges; run as the owner: {}", grants.join(" "))).into())
}

/// The statements that would grant what the role lacks. `$1` limits them to what the relay uses.
///
/// Partitions are reached through their parent, and identity columns need no privilege on their sequence. Functions that only
/// `mesh.publish` calls, or that run as the owner inside another, are not the service's concern.
async fn missing(pool: &PgPool, purpose: Purpose) -> sqlx::Result<Vec<String>> {
    let select = sqlx::query_scalar!(
        r#"
        with needed as (
            select 'table' as kind, c.oid::regclass::text as name, p.privilege, has_table_privilege(c.oid, p.privilege) as is_granted
            from pg_class c, unnest(array['select', 'insert', 'update', 'delete']) as p (privilege)
            where c.relnamespace = 'mesh'::regnamespace and c.relkind in ('r', 'p') and not c.relispartition
              and (p.privilege = 'select' or c.relname not in ('_sqlx_migrations', 'service'))
              and (not $1 or starts_with(c.relname, 'outbox'))
            union all
            select 'sequence', 'mesh.outbox_seq_seq', privilege, has_sequence_privilege('mesh.outbox_seq_seq', privilege)
            from unnest(array['usage', 'select']) as privilege
            where not $1 or privilege = 'select'
            union all
            select 'function', oid::regprocedure::text, 'execute', has_function_privilege(oid, 'execute')
            from pg_proc
            where pronamespace = 'mesh'::regnamespace and (not $1 or proname = 'incarnation')
              and (prosecdef or proname in ('incarnation', 'lineage'))
            union all
            select 'table', name, 'select', has_table_privilege(name, 'select')
            from unnest(array['pg_locks', 'pg_settings', 'pg_stat_activity', 'pg_stat_archiver']) as name
        )
        select format('grant %s on %s %s to %I;', string_agg(privilege, ', ' order by privilege), kind, name, current_user)
               as "grant!"
        from needed where not is_granted
        group by kind, name order by kind, name
        "#,
        purpose == Purpose::Relay
    );
    select.fetch_all(pool).await
}
