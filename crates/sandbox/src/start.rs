//! The section `mesh.start` of a state: whole tables and the positions of sequences, as a flow found them.
//!
//! `explore` saves them with a failure that needs rows which no service exports, such as a stock with one item left, and
//! `replay --standalone` saves the rows of a dump. The sandbox loads them itself, because it has to bypass triggers and
//! foreign keys.

use anyhow::Context;
use capture::state;
use capture::writes::{Columns, JSON_NULL};
use envelope::json::Json;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sqlx::{AssertSqlSafe, Connection, PgConnection};

use crate::tables::{self, Column, SAGAS, Table, present_names};

const SEQUENCES: &str = "
    select oid::regclass::text, last from pg_sequence join pg_class on oid = seqrelid, pg_sequence_last_value(seqrelid) as last
    where relnamespace <> 'mesh'::regnamespace and relpersistence <> 't' and last is not null";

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
        /// The type of each column, by which one that is renamed later is known.
        #[serde(rename = "mesh.types", default, skip_serializing_if = "Vec::is_empty")]
        types: Vec<String>,
        #[serde(rename = "mesh.rows")]
        rows: Value,
    },
    Sequence {
        #[serde(rename = "mesh.sequence")]
        name: String,
        #[serde(rename = "mesh.last")]
        last: i64,
        /// Whether the sequence has yet to give that value.
        #[serde(rename = "mesh.is_next", default, skip_serializing_if = "std::ops::Not::not")]
        is_next: bool,
    },
}

/// The entry for all rows of a table, whose name is written as in SQL.
pub fn table(name: &str, columns: &[String], rows: &[Json]) -> serde_json::Result<Value> {
    let rows = rows.iter().map(state::from_json).collect();
    serde_json::to_value(Entry::Table { name: name.to_owned(), columns: columns.to_vec(), types: Vec::new(), rows })
}

/// As [`table`], with the types of its columns.
pub(crate) fn typed_table(table: &Table, rows: &[Json]) -> serde_json::Result<Value> {
    let (columns, types) = table.layout().into_iter().filter(|_| !rows.is_empty()).unzip();
    let rows = rows.iter().map(state::from_json).collect();
    serde_json::to_value(Entry::Table { name: table.name.clone(), columns, types, rows })
}

/// The entry for the position of a sequence, in the terms of `setval`.
pub(crate) fn sequence(name: &str, last: i64, is_called: bool) -> serde_json::Result<Value> {
    serde_json::to_value(Entry::Sequence { name: name.to_owned(), last, is_next: !is_called })
}

/// The entries for the sequences that a service has used.
pub async fn sequences(connection: &mut PgConnection) -> anyhow::Result<Vec<Value>> {
    let positions: Vec<(String, i64)> = sqlx::query_as(SEQUENCES).fetch_all(connection).await?;
    positions.into_iter().map(|(name, last)| Ok(sequence(&name, last, true)?)).collect()
}

/// Replaces the tables and sets the sequences.
pub(crate) async fn load(superuser_url: &str, entries: Vec<Value>) -> anyhow::Result<()> {
    let mut connection = tables::connect(superuser_url).await?;
    let tables = Table::all(&mut connection).await?;
    for entry in entries {
        match serde_json::from_value(entry).ok().context("an entry is neither a table nor a sequence")? {
            Entry::Table { name, columns, types, rows } => {
                let table = tables.iter().find(|table| table.name == name && name != SAGAS);
                // Nothing is lost with a table that has no rows.
                if table.is_none() && rows.get(0).is_none() {
                    continue;
                }
                let table = table.with_context(|| format!("table {name:?}: the service has no such table"))?;
                let columns =
                    columns.into_iter().zip(types.into_iter().chain(std::iter::repeat(String::new()))).collect();
                replace(&mut connection, table, &columns, &rows).await.with_context(|| format!("table {name:?}"))?;
            }
            Entry::Sequence { name, last, is_next } => {
                let set = sqlx::query("select setval(to_regclass($1), $2, $3)").bind(name).bind(last).bind(!is_next);
                set.execute(&mut connection).await?;
            }
        }
    }
    Ok(connection.close().await?)
}

/// Only names from the database get into the statements, and no text of the file.
async fn replace(connection: &mut PgConnection, table: &Table, stored: &Columns, rows: &Value) -> anyhow::Result<()> {
    sqlx::query(AssertSqlSafe(format!("delete from {}", table.own_rows()))).execute(&mut *connection).await?;
    let Some(rows) = rows.as_array().filter(|rows| !rows.is_empty()) else { return Ok(()) };
    let layout = table.layout();
    let names = present_names(stored, &layout);
    let renamed = |row: &Value| Value::from_iter(names.iter().map(|(old, new)| (*new, row[*old].clone())));
    let mut columns = Vec::new();
    let mut values = Vec::new();
    for column in table.columns.iter() {
        if names.values().any(|name| *name == column.name) {
            values.push(stored_value(column));
        } else if column.is_required && !column.has_default {
            values.push(blank_value(column));
        } else {
            continue;
        }
        columns.push(column.quoted.as_str());
    }
    let insert = format!(
        "insert into {table} ({}) overriding system value select {} from json_populate_recordset(null::{table}, $1::json)",
        columns.join(", "),
        values.join(", "),
        table = table.qualified
    );
    let rows = state::to_json(&rows.iter().map(renamed).collect());
    sqlx::query(AssertSqlSafe(insert)).bind(rows.to_string()).execute(connection).await?;
    Ok(())
}

/// A record has null both for SQL's null and for JSON's. A required column can only have held the latter.
fn stored_value(column: &Column) -> String {
    let quoted = &column.quoted;
    match (column.is_json(), column.is_required) {
        (true, true) => format!("coalesce({quoted}, 'null')"),
        (true, false) => format!("case when {quoted}::jsonb = '{JSON_NULL}' then 'null' else {quoted} end"),
        (false, _) => quoted.clone(),
    }
}

/// The value for a required column that a later migration has added. Django fills such a column, and then drops its default.
fn blank_value(column: &Column) -> String {
    let literal = match (column.category, column.type_name.as_str()) {
        ('E', _) => return format!("enum_first(null::{})", column.sql_type),
        (_, "uuid") => return "gen_random_uuid()".to_owned(),
        ('A', _) | (_, "json" | "jsonb") => "{}",
        ('B' | 'N' | 'T', _) => "0",
        ('D', _) => "1970-01-01 00:00:00",
        _ => "",
    };
    format!("'{literal}'::{}", column.sql_type)
}
