//! The section `mesh.start` of a state: whole tables and the positions of sequences, as a flow found them.
//!
//! `explore` saves them with a failure that needs rows which no service exports, such as a stock with one item left. The sandbox
//! loads them itself, because it has to bypass triggers and foreign keys.

use anyhow::Context;
use envelope::json::Json;
use replay::state;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sqlx::{AssertSqlSafe, Connection, PgConnection};

const SEQUENCES: &str = "
    select oid::regclass::text, last from pg_sequence join pg_class on oid = seqrelid, pg_sequence_last_value(seqrelid) as last
    where relnamespace <> 'mesh'::regnamespace and relpersistence <> 't' and last is not null";

/// The name and the writable columns of one of the service's own tables. Only these get into a statement, and no text of the file.
const TABLE: &str = r"
    select c.oid::regclass::text, string_agg(quote_ident(attname), ', ')
    from pg_class c
    join pg_namespace n on n.oid = relnamespace
    join pg_attribute on attrelid = c.oid and attnum > 0 and not attisdropped and attgenerated = ''
    where c.oid::regclass::text = $1 and relkind in ('r', 'p') and attname = any ($2)
      and nspname not in ('mesh', 'information_schema') and nspname not like 'pg\_%'
    group by c.oid";

/// Field names are prefixed, so that none is mistaken for a personal field.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Entry {
    Table {
        #[serde(rename = "mesh.table")]
        name: String,
        /// A column that is added later gets its default.
        #[serde(rename = "mesh.columns")]
        columns: Vec<String>,
        #[serde(rename = "mesh.rows")]
        rows: Value,
    },
    Sequence {
        #[serde(rename = "mesh.sequence")]
        name: String,
        #[serde(rename = "mesh.last")]
        last: i64,
    },
}

/// The entry for all rows of a table, whose name is written as in SQL.
pub fn table(name: &str, columns: &[String], rows: &[Json]) -> serde_json::Result<Value> {
    let rows = rows.iter().map(state::from_json).collect();
    serde_json::to_value(Entry::Table { name: name.to_owned(), columns: columns.to_vec(), rows })
}

/// The entries for the sequences that a service has used.
pub async fn sequences(connection: &mut PgConnection) -> anyhow::Result<Vec<Value>> {
    let positions: Vec<(String, i64)> = sqlx::query_as(SEQUENCES).fetch_all(connection).await?;
    positions.into_iter().map(|(name, last)| Ok(serde_json::to_value(Entry::Sequence { name, last })?)).collect()
}

/// Replaces the tables and sets the sequences.
pub(crate) async fn load(superuser_url: &str, entries: Vec<Value>) -> anyhow::Result<()> {
    let mut connection = PgConnection::connect(superuser_url).await?;
    sqlx::query("set session_replication_role = replica").execute(&mut connection).await?;
    for entry in entries {
        match serde_json::from_value(entry).ok().context("an entry is neither a table nor a sequence")? {
            Entry::Table { name, columns, rows } => {
                replace(&mut connection, &name, &columns, &rows).await.with_context(|| format!("table {name:?}"))?;
            }
            Entry::Sequence { name, last } => {
                sqlx::query("select setval(to_regclass($1), $2)")
                    .bind(name)
                    .bind(last)
                    .execute(&mut connection)
                    .await?;
            }
        }
    }
    Ok(connection.close().await?)
}

async fn replace(connection: &mut PgConnection, name: &str, columns: &[String], rows: &Value) -> anyhow::Result<()> {
    let found: Option<(String, String)> =
        sqlx::query_as(TABLE).bind(name).bind(columns).fetch_optional(&mut *connection).await?;
    let (table, columns) = found.context("the service has no such table")?;
    sqlx::query(AssertSqlSafe(format!("delete from {table}"))).execute(&mut *connection).await?;
    let insert = format!(
        "insert into {table} ({columns}) overriding system value
         select {columns} from json_populate_recordset(null::{table}, $1::json)"
    );
    sqlx::query(AssertSqlSafe(insert)).bind(state::to_json(rows).to_string()).execute(connection).await?;
    Ok(())
}
