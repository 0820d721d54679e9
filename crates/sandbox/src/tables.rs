//! The tables of a service's database, and how their columns relate to those of an earlier build.

use std::collections::BTreeMap;

use capture::writes::Columns;
use serde::Deserialize;
use sqlx::types::Json;
use sqlx::{Connection, PgConnection};

/// The table of the runtime that holds what a saga's steps write.
pub(crate) const SAGAS: &str = "mesh.saga_state";

/// A table's key is its primary key, or else a unique index that covers every row.
const TABLES: &str = r"
    select case when nspname = 'public' then quote_ident(relname) else format('%I.%I', nspname, relname) end as name,
           c.oid::bigint as id, format('%I.%I', nspname, relname) as qualified, relkind = 'p' as is_partitioned,
           json_agg(json_build_object(
               'name', attname, 'quoted', quote_ident(attname), 'type_name', typname, 'category', typcategory,
               'sql_type', format_type(atttypid, atttypmod), 'is_required', attnotnull, 'has_default', atthasdef or attidentity <> '',
               'is_key', attnum = any (key.indkey) is true,
               'is_indexed', exists (select from pg_index where indrelid = c.oid and attnum = any (indkey))
           ) order by attnum) as columns
    from pg_class c
    join pg_namespace n on n.oid = relnamespace
    join pg_attribute on attrelid = c.oid and attnum > 0 and not attisdropped and attgenerated = ''
    join pg_type t on t.oid = atttypid
    left join lateral (
        select indkey from pg_index
        where indrelid = c.oid and indisunique and indpred is null and indexprs is null
          and not exists (select from pg_attribute a where a.attrelid = c.oid and a.attnum = any (indkey) and not a.attnotnull)
        order by indisprimary desc, indkey::text limit 1) as key on true
    where relkind in ('r', 'p') and not relispartition and relname <> '_sqlx_migrations'
      and nspname <> 'information_schema' and nspname not like 'pg\_%'
      and (nspname <> 'mesh' or relname = 'saga_state' and attname in ('saga', 'key', 'state'))
    group by c.oid, nspname
    order by 1";

/// One of the service's own tables, or [`SAGAS`].
#[derive(Debug, Clone, sqlx::FromRow)]
pub(crate) struct Table {
    /// As a file has it, whatever the search path is.
    pub(crate) name: String,
    pub(crate) id: i64,
    /// As a statement has it.
    pub(crate) qualified: String,
    is_partitioned: bool,
    /// Those that can be written. Generated columns follow from them.
    pub(crate) columns: Json<Vec<Column>>,
}

#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) quoted: String,
    pub(crate) type_name: String,
    /// PostgreSQL's letter for the kind of its type.
    pub(crate) category: char,
    pub(crate) sql_type: String,
    pub(crate) is_required: bool,
    pub(crate) has_default: bool,
    pub(crate) is_key: bool,
    pub(crate) is_indexed: bool,
}

/// Connects as a sandbox's superuser. This connection bypasses triggers and foreign keys, so it can put any rows in place.
pub(crate) async fn connect(superuser_url: &str) -> sqlx::Result<PgConnection> {
    let mut connection = PgConnection::connect(superuser_url).await?;
    let settings = "set session_replication_role = replica; set jit = off; set statement_timeout = 0";
    sqlx::raw_sql(settings).execute(&mut connection).await?;
    Ok(connection)
}

impl Table {
    pub(crate) async fn all(connection: &mut PgConnection) -> sqlx::Result<Vec<Self>> {
        sqlx::query_as(TABLES).fetch_all(connection).await
    }

    /// Its rows in a `from` clause, without those of the tables that inherit from it.
    pub(crate) fn own_rows(&self) -> String {
        if self.is_partitioned { self.qualified.clone() } else { format!("only {}", self.qualified) }
    }

    /// Its columns, for a statement.
    pub(crate) fn column_list(&self) -> String {
        Vec::from_iter(self.columns.iter().map(|column| column.quoted.as_str())).join(", ")
    }

    pub(crate) fn layout(&self) -> Columns {
        self.columns.iter().map(|column| (column.name.clone(), column.type_name.clone())).collect()
    }

    pub(crate) fn has_key(&self) -> bool {
        self.columns.iter().any(|column| column.is_key)
    }

    /// The expression that tells the row `alias` from others.
    pub(crate) fn identity(&self, alias: &str) -> String {
        let has_key = self.has_key();
        let columns = self.columns.iter().filter(|column| column.is_key || !has_key);
        let values = Vec::from_iter(columns.map(|column| format!("{alias}.{}", column.quoted))).join(", ");
        // Not every type can be compared, and a null equals nothing.
        if has_key { format!("row({values})") } else { format!("row({values})::text") }
    }

    /// The columns in which JSON's null has to be told from SQL's.
    pub(crate) fn nullable_json(&self) -> Vec<&str> {
        let columns = self.columns.iter().filter(|column| column.is_json() && !column.is_required);
        columns.map(|column| column.name.as_str()).collect()
    }
}

impl Column {
    pub(crate) fn is_json(&self) -> bool {
        matches!(self.type_name.as_str(), "json" | "jsonb")
    }
}

/// The present name of each column of `old` that still exists. One that is gone counts as renamed to a new column of its type, if
/// possible the one in its place.
pub(crate) fn present_names<'a>(old: &'a Columns, new: &'a Columns) -> BTreeMap<&'a str, &'a str> {
    let has = |columns: &Columns, name: &str| columns.iter().any(|(known, _)| known == name);
    let mut added = Vec::from_iter(new.iter().enumerate().filter(|(_, (name, _))| !has(old, name)));
    let mut names = BTreeMap::new();
    for (position, (name, type_name)) in old.iter().enumerate() {
        if has(new, name) {
            names.insert(name.as_str(), name.as_str());
            continue;
        }
        let alike = added.iter().enumerate().filter(|(_, (_, (_, other)))| other == type_name);
        if let Some((index, _)) = alike.min_by_key(|(_, (at, _))| at.abs_diff(position)) {
            let (_, (renamed, _)) = added.remove(index);
            names.insert(name.as_str(), renamed.as_str());
        }
    }
    names
}
