//! Rows from outside a flow in a capture, such as prices or a balance.

use std::collections::BTreeSet;

use anyhow::{Context, ensure};
use envelope::Timestamp;
use envelope::json::Json;
use replay::state;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sqlx::{AssertSqlSafe, PgPool};

/// The most rows of one table in one flow.
const ROWS_MAX: usize = 1_000;

/// A table with rows that a flow reads and does not create. Register it with [`Service::capture`](crate::Service::capture).
///
/// A capture holds up to 1,000 of its rows for each flow, as they are at the time of the capture. A replay upserts them by the
/// table's primary key. To capture them as the handler saw them, implement [`Replay`](crate::Replay) instead.
///
/// ```
/// use mesh::{Service, Table};
///
/// fn with_tables(service: Service) -> Service {
///     service
///         .capture(Table::new("tax_rate"))
///         .capture(Table::new("account").key("id", "customer_id").personal(&["name"]))
/// }
/// ```
#[derive(Debug, Clone)]
pub struct Table {
    name: &'static str,
    /// Each column with the field that selects by it.
    keys: Vec<(&'static str, &'static str)>,
    pub(crate) personal: &'static [&'static str],
}

/// The rows of one table. Field names are prefixed, so that none is mistaken for a personal field.
#[derive(Serialize, Deserialize)]
pub(super) struct CapturedRows {
    #[serde(rename = "mesh.table")]
    table: String,
    #[serde(rename = "mesh.as_of")]
    as_of: Timestamp,
    #[serde(rename = "mesh.rows")]
    rows: Vec<Value>,
}

struct Column {
    name: String,
    quoted: String,
    type_name: String,
    is_generated: bool,
    is_identity: bool,
    is_primary_key: bool,
}

impl Table {
    /// All rows of the table `name`, which is written as in SQL.
    #[must_use]
    pub fn new(name: &'static str) -> Self {
        Self { name, keys: Vec::new(), personal: &[] }
    }

    /// Only the rows whose `column` equals a `field`, at any depth, of the flow's events, of its requests to this service, or of
    /// the rows of a table that was registered earlier. With several keys, a row has to match all.
    #[must_use]
    pub fn key(mut self, column: &'static str, field: &'static str) -> Self {
        self.keys.push((column, field));
        self
    }

    /// The columns that get pseudonyms, besides those that are named like a personal field of an event.
    #[must_use]
    pub fn personal(self, columns: &'static [&'static str]) -> Self {
        Self { personal: columns, ..self }
    }

    async fn columns(&self, pool: &PgPool) -> sqlx::Result<Vec<Column>> {
        let select = sqlx::query_as!(
            Column,
            r#"
            select attname::text as "name!", quote_ident(attname) as "quoted!", format_type(atttypid, -1) as "type_name!",
                   attgenerated <> '' as "is_generated!", attidentity <> '' as "is_identity!",
                   exists (select from pg_constraint where conrelid = attrelid and contype = 'p' and attnum = any (conkey))
                       as "is_primary_key!"
            from pg_attribute where attrelid = $1::text::regclass and attnum > 0 and not attisdropped
            "#,
            self.name
        );
        select.fetch_all(pool).await
    }

    /// Reads the rows that the fields of `documents` select.
    async fn select(&self, pool: &PgPool, documents: &[Json]) -> anyhow::Result<Vec<Json>> {
        let columns = self.columns(pool).await?;
        ensure!(columns.iter().any(|column| column.is_primary_key), "it has no primary key");
        // A name may also be that of a field inside a JSON column.
        if !columns.iter().any(|column| column.type_name.starts_with("json")) {
            for name in self.personal {
                ensure!(columns.iter().any(|it| it.name == *name), "it has no column {name}: correct its `personal`");
            }
        }
        let mut sql = format!("select to_json(t.*)::text from {} t where true", self.name);
        for ((name, _), number) in self.keys.iter().zip(1..) {
            let column =
                columns.iter().find(|it| it.name == *name).with_context(|| format!("it has no column {name}"))?;
            sql += &format!(" and {} = any (${number}::text[]::{}[])", column.quoted, column.type_name);
        }
        let mut select = sqlx::query_scalar(AssertSqlSafe(format!("{sql} limit {}", ROWS_MAX + 1)));
        for (_, field) in &self.keys {
            let values: BTreeSet<&str> = documents.iter().flat_map(|json| values_of(field, json, false)).collect();
            select = select.bind(Vec::from_iter(values));
        }
        let mut rows: Vec<String> = select.fetch_all(pool).await?;
        ensure!(rows.len() <= ROWS_MAX, "the flow has more than {ROWS_MAX} of its rows: select them with a key");
        rows.sort_unstable();
        rows.iter().map(|row| Ok(Json::parse(row.as_bytes())?)).collect()
    }

    /// The statement that upserts rows like `sample` from the JSON array in parameter `number`. A column that was added since the
    /// capture gets its default.
    async fn upsert(&self, pool: &PgPool, sample: &Value, number: usize) -> sqlx::Result<String> {
        let (name, columns) = (self.name, self.columns(pool).await?);
        let list = |wanted: &dyn Fn(&Column) -> bool, written: fn(&str) -> String| {
            columns.iter().filter(|it| wanted(it)).map(|it| written(&it.quoted)).collect::<Vec<_>>().join(", ")
        };
        let is_given = |column: &Column| !column.is_generated && sample.get(&column.name).is_some();
        let (given, key) = (list(&is_given, str::to_owned), list(&|it| it.is_primary_key, str::to_owned));
        let changes = list(&|it| is_given(it) && !it.is_identity, |column| format!("{column} = excluded.{column}"));
        let action = if changes.is_empty() { "nothing".to_owned() } else { format!("update set {changes}") };
        Ok(format!(
            "insert into {name} ({given}) overriding system value
             select {given} from json_populate_recordset(null::{name}, ${number}::json) on conflict ({key}) do {action}"
        ))
    }
}

/// The strings and numbers in the fields of this name.
fn values_of<'a>(field: &str, json: &'a Json, is_inside: bool) -> Vec<&'a str> {
    match json {
        Json::String(text) | Json::Number(text) if is_inside => vec![text],
        Json::Array(items) => items.iter().flat_map(|item| values_of(field, item, is_inside)).collect(),
        Json::Object(fields) => {
            fields.iter().flat_map(|(name, value)| values_of(field, value, name == field)).collect()
        }
        _ => Vec::new(),
    }
}

/// Reads the rows that a flow refers to in `documents`.
pub(super) async fn export(
    pool: &PgPool,
    tables: &[Table],
    mut documents: Vec<Json>,
    as_of: Timestamp,
) -> anyhow::Result<Vec<CapturedRows>> {
    let mut captured = Vec::new();
    for table in tables {
        let rows = table.select(pool, &documents).await.with_context(|| format!("table {}", table.name))?;
        captured.push(CapturedRows {
            table: table.name.to_owned(),
            as_of,
            rows: rows.iter().map(state::from_json).collect(),
        });
        documents.extend(rows);
    }
    Ok(captured)
}

/// Upserts the rows of all tables in one statement, so that foreign keys between them are checked only at its end.
pub(super) async fn import(pool: &PgPool, tables: &[Table], captured: Vec<CapturedRows>) -> anyhow::Result<()> {
    let (mut upserts, mut arrays) = (Vec::new(), Vec::new());
    for CapturedRows { table: name, rows, .. } in captured {
        // Only a name from the service's code gets into the statement.
        let table = tables.iter().find(|table| table.name == name);
        let table = table.with_context(|| format!("it does not register the table {name:?} with `capture`"))?;
        if let Some(sample) = rows.first() {
            let number = upserts.len() + 1;
            upserts.push(format!("upsert_{number} as ({})", table.upsert(pool, sample, number).await?));
            arrays.push(state::to_json(&rows.into()).to_string());
        }
    }
    if !upserts.is_empty() {
        let statement = sqlx::query(AssertSqlSafe(format!("with {} select", upserts.join(", "))));
        arrays.into_iter().fold(statement, sqlx::query::Query::bind).execute(pool).await?;
    }
    Ok(())
}
