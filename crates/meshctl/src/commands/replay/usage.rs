//! Sees which tables a step reads and writes, from the counters of PostgreSQL. So it works in every language, through views and
//! triggers, and for a transaction that is rolled back.

use std::collections::BTreeMap;

use sqlx::{AssertSqlSafe, Connection, PgConnection};

/// A session reports its counters up to ten seconds late. These triggers make it report as its transaction ends: every delivery
/// writes to the inbox, and every request that publishes writes to the outbox.
const PREPARE: &str = r"
    set track_counts = off;
    create temporary view watched as
        -- This is read after every step. `pg_stat_user_tables` has the same tables, but joins and groups all their indexes.
        select c.oid as relid, coalesce(pg_partition_root(c.oid), c.oid::regclass) as root
        from pg_class c join pg_namespace n on n.oid = relnamespace
        where relkind in ('r', 'm', 'p') and nspname not like 'pg\_%' and nspname <> 'information_schema'
          and (nspname <> 'mesh' or relname = 'saga_state') and relname <> '_sqlx_migrations';
    create function mesh.report_counters() returns trigger language plpgsql
        as 'begin perform pg_stat_force_next_flush(); return null; end';
    do $$
    declare
        name text;
    begin
        for name in select root::text from watched union values ('mesh.inbox'), ('mesh.outbox') loop
            execute format('create trigger mesh_report_counters before insert or update or delete on %s
                            execute function mesh.report_counters()', name);
            -- Captured rows are loaded without other triggers.
            execute format('alter table %s enable always trigger mesh_report_counters', name);
        end loop;
    end
    $$";

const COUNTERS: &str = "
    select root::text, sum(pg_stat_get_numscans(relid) + i.scans - i.lookups)::bigint, sum(i.lookups)::bigint,
           sum(pg_stat_get_tuples_inserted(relid))::bigint,
           sum(pg_stat_get_tuples_updated(relid) + pg_stat_get_tuples_deleted(relid))::bigint
    from watched, lateral (
        select coalesce(sum(pg_stat_get_numscans(indexrelid)), 0) as scans,
               coalesce(sum(pg_stat_get_numscans(indexrelid)) filter (where indisunique), 0) as lookups
        from pg_index where indrelid = relid) as i
    group by root";

/// How often a table was used.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Usage {
    /// Reads of the whole table, or through an index that is not unique.
    pub(super) searches: i64,
    /// Reads through a unique index.
    pub(super) lookups: i64,
    pub(super) inserts: i64,
    /// Rows that were updated or deleted.
    pub(super) changes: i64,
}

/// The counters of one service's database.
pub(super) struct Counters {
    connection: PgConnection,
    totals: BTreeMap<String, Usage>,
}

impl Counters {
    /// Connects to a database of the sandbox as its superuser.
    pub(super) async fn connect(url: &str) -> sqlx::Result<Self> {
        let mut connection = PgConnection::connect(url).await?;
        sqlx::raw_sql(PREPARE).execute(&mut connection).await?;
        let mut counters = Self { connection, totals: BTreeMap::new() };
        counters.take().await?;
        Ok(counters)
    }

    /// The tables that were used since the last call.
    pub(super) async fn take(&mut self) -> sqlx::Result<BTreeMap<String, Usage>> {
        let rows: Vec<(String, i64, i64, i64, i64)> = sqlx::query_as(COUNTERS).fetch_all(&mut self.connection).await?;
        let mut used = BTreeMap::new();
        for (table, searches, lookups, inserts, changes) in rows {
            let before = self.totals.insert(table.clone(), Usage { searches, lookups, inserts, changes });
            let before = before.unwrap_or_default();
            let usage = Usage {
                searches: searches - before.searches,
                lookups: lookups - before.lookups,
                inserts: inserts - before.inserts,
                changes: changes - before.changes,
            };
            if usage != Usage::default() {
                used.insert(table, usage);
            }
        }
        Ok(used)
    }

    /// The name under which a table is counted. None if it does not exist.
    pub(super) async fn name_of(&mut self, table: &str) -> sqlx::Result<Option<String>> {
        sqlx::query_scalar("select to_regclass($1)::text").bind(table).fetch_one(&mut self.connection).await
    }

    /// Whether a counted table is empty, or has a row with one of `keys` as the value of a column.
    pub(super) async fn is_about(&mut self, table: &str, keys: &[&str]) -> sqlx::Result<bool> {
        let select =
            format!("select bool_or(c.value = any ($1)) is not false from {table} t, jsonb_each_text(to_jsonb(t.*)) c");
        sqlx::query_scalar(AssertSqlSafe(select)).bind(keys).fetch_one(&mut self.connection).await
    }

    /// The columns of a counted table's primary key.
    pub(super) async fn primary_key(&mut self, table: &str) -> sqlx::Result<Vec<String>> {
        let select =
            "select attname::text from pg_index join pg_attribute on attrelid = indrelid and attnum = any (indkey)
                      where indrelid = $1::regclass and indisprimary order by attnum";
        sqlx::query_scalar(select).bind(table).fetch_all(&mut self.connection).await
    }
}
