//! Reads and writes the rows of a captured table as JSON.

use anyhow::ensure;
use capture::state;
use capture::writes::JSON_NULL;
use envelope::json::Json;
use serde_json::{Map, Value};
use sqlx::{AssertSqlSafe, Connection, PgConnection};

/// A row by column. Long numbers are wrapped, as in [`capture::state`].
pub(super) type Row = Map<String, Value>;

/// The columns of a table in the connected database.
pub(super) struct Layout {
    /// As the service's code spells it. No name from a capture gets into a statement.
    pub(super) name: &'static str,
    /// Whether policies limit the rows that this connection can read and write.
    pub(super) has_row_security: bool,
    columns: Vec<Column>,
}

struct Column {
    name: String,
    quoted: String,
    type_name: String,
    is_generated: bool,
    is_identity: bool,
    is_primary_key: bool,
    is_serial: bool,
    is_required: bool,
}

impl Layout {
    pub(super) async fn read(db: &mut PgConnection, name: &'static str) -> anyhow::Result<Self> {
        let select = sqlx::query_as!(
            Column,
            r#"
            select attname::text as "name!", quote_ident(attname) as "quoted!", format_type(atttypid, -1) as "type_name!",
                   attgenerated <> '' as "is_generated!", attidentity <> '' as "is_identity!",
                   exists (select from pg_constraint where conrelid = attrelid and contype = 'p' and attnum = any (conkey))
                       as "is_primary_key!",
                   pg_get_serial_sequence($1, attname) is not null as "is_serial!", attnotnull as "is_required!"
            from pg_attribute where attrelid = $1::text::regclass and attnum > 0 and not attisdropped
            "#,
            name
        );
        let columns = select.fetch_all(&mut *db).await?;
        ensure!(columns.iter().any(|column| column.is_primary_key), "it has no primary key");
        let is_limited = sqlx::query_scalar!(r#"select row_security_active($1::text) as "is_limited!""#, name);
        Ok(Self { name, has_row_security: is_limited.fetch_one(db).await?, columns })
    }

    /// Whether PostgreSQL computes this column, and it is no part of the primary key.
    pub(super) fn is_derived(&self, name: &str) -> bool {
        self.columns.iter().any(|column| column.name == name && column.is_generated && !column.is_primary_key)
    }

    /// Whether it has this column, or a JSON column that may have such a field.
    pub(super) fn may_hold(&self, name: &str) -> bool {
        self.columns.iter().any(|column| column.name == name || column.type_name.starts_with("json"))
    }

    pub(super) fn is_time(&self, name: &str) -> bool {
        self.columns.iter().any(|it| it.name == name && (it.type_name.starts_with("time") || it.type_name == "date"))
    }

    fn key_columns(&self) -> impl Iterator<Item = &Column> {
        self.columns.iter().filter(|column| column.is_primary_key)
    }

    /// A row's primary key, as the `keys` of `mesh.select_rows` that select only that row.
    pub(super) fn id(&self, row: &Row) -> String {
        let values = |column: &Column| Value::from_iter(row.get(&column.name).cloned());
        to_text(&self.key_columns().map(|column| (column.name.clone(), values(column))).collect())
    }

    /// Reads the rows that the JSON `keys` select, in a fixed order.
    pub(super) async fn select(&self, db: &mut PgConnection, keys: &str) -> anyhow::Result<Vec<Row>> {
        let select = sqlx::query_scalar!(
            r#"select content::text collate "C" as "row!" from mesh.select_rows($1::text::regclass, $2::text::jsonb) order by 1"#,
            self.name,
            keys
        );
        select.fetch_all(db).await?.iter().map(|row| from_text(row)).collect()
    }

    pub(super) async fn delete(&self, db: &mut PgConnection, row: &Row) -> sqlx::Result<()> {
        let delete = format!("delete {}", self.rows_like_parameter());
        sqlx::query(AssertSqlSafe(delete)).bind(to_list(std::slice::from_ref(row))).execute(db).await.map(drop)
    }

    /// Locks rows as an update does, so that a foreign key to them does not wait.
    pub(super) async fn lock(&self, db: &mut PgConnection, rows: &[Row]) -> sqlx::Result<()> {
        let lock = format!("select {} for no key update", self.rows_like_parameter());
        sqlx::query(AssertSqlSafe(lock)).bind(to_list(rows)).execute(db).await.map(drop)
    }

    /// The clauses for the rows that have a primary key from the JSON array in `$1`.
    fn rows_like_parameter(&self) -> String {
        let name = self.name;
        let key = list(self.key_columns(), str::to_owned);
        format!("from {name} where ({key}) in (select {key} from json_populate_recordset(null::{name}, $1::json))")
    }

    /// Lets each serial column continue with its lowest value in `rows` if that is free, and otherwise after the table's highest.
    pub(super) async fn set_next_ids(&self, db: &mut PgConnection, rows: &[Row]) -> sqlx::Result<()> {
        for Column { name, quoted, .. } in self.columns.iter().filter(|column| column.is_serial) {
            let wanted = rows.iter().filter_map(|row| row.get(name)?.as_i64()).min();
            if wanted.is_none() && self.has_row_security {
                // The highest value may be in a hidden row.
                continue;
            }
            let set = format!(
                "select setval(seqrelid, greatest(seqmin, case when is_free then $3 else highest + 1 end), false)
                 from pg_sequence, (select max({quoted})::bigint, $3 is not null and bool_or({quoted} = $3) is not true from {})
                     as ids (highest, is_free)
                 where seqrelid = pg_get_serial_sequence($1, $2)::regclass",
                self.name
            );
            sqlx::query(AssertSqlSafe(set)).bind(self.name).bind(name).bind(wanted).execute(&mut *db).await?;
        }
        Ok(())
    }

    /// Deletes the rows that share a unique key with one of `rows`, such as one that a migration has seeded under another id.
    async fn make_room(&self, db: &mut PgConnection, rows: &[Row]) -> sqlx::Result<()> {
        let indexes = sqlx::query!(
            r#"
            select (select string_agg(pg_get_indexdef(indexrelid, n, true), ', ') from generate_series(1, indnkeyatts) as n) as "key!",
                   coalesce(pg_get_expr(indpred, indrelid), 'true') as "condition!"
            from pg_index where indrelid = $1::text::regclass and indisunique and not indisprimary
            "#,
            self.name
        );
        let name = self.name;
        let id = list(self.key_columns(), str::to_owned);
        let given = format!("json_populate_recordset(null::{name}, $1::json)");
        for index in indexes.fetch_all(&mut *db).await? {
            let key = index.key;
            let condition = index.condition;
            let delete = format!(
                "delete from {name} where {condition} and ({key}) in (select {key} from {given} where {condition})
                                      and ({id}) not in (select {id} from {given})"
            );
            sqlx::query(AssertSqlSafe(delete)).bind(to_list(rows)).execute(&mut *db).await?;
        }
        Ok(())
    }

    /// A policy depends on settings that only the handler makes. The table's owner, which a sandbox's role is, can exempt itself.
    async fn force_row_security(&self, db: &mut PgConnection, is_forced: bool) -> sqlx::Result<()> {
        let alter =
            format!("alter table {} {} row level security", self.name, if is_forced { "force" } else { "no force" });
        if self.has_row_security { sqlx::query(AssertSqlSafe(alter)).execute(db).await.map(drop) } else { Ok(()) }
    }

    /// The statement that upserts rows like `sample` from the JSON array in parameter `number`. A column that was added since the
    /// capture gets its default.
    fn upsert(&self, sample: &Row, number: usize) -> String {
        let name = self.name;
        let columns = self.columns.iter().filter(|it| !it.is_generated && sample.contains_key(&it.name));
        let given = list(columns.clone(), str::to_owned);
        // A record has null both for SQL's null and for JSON's. A required column can only have held the latter.
        let value = |Column { quoted, type_name, is_required, .. }: &Column| match type_name.as_str() {
            "json" | "jsonb" if *is_required => format!("coalesce({quoted}, 'null')"),
            "json" | "jsonb" => format!("case when {quoted}::jsonb = '{JSON_NULL}' then 'null' else {quoted} end"),
            _ => quoted.clone(),
        };
        let values = Vec::from_iter(columns.clone().map(value)).join(", ");
        let key = list(self.key_columns(), str::to_owned);
        let changes = list(columns.filter(|it| !it.is_identity), |column| format!("{column} = excluded.{column}"));
        let action = if changes.is_empty() { "nothing".to_owned() } else { format!("update set {changes}") };
        format!(
            "insert into {name} ({given}) overriding system value
             select {values} from json_populate_recordset(null::{name}, ${number}::json) on conflict ({key}) do {action}"
        )
    }
}

/// Upserts the rows of all tables in one statement. Where foreign keys are checked, that happens only at its end.
pub(super) async fn upsert_all(db: &mut PgConnection, tables: &[(&Layout, Vec<Row>)]) -> sqlx::Result<()> {
    let tables = Vec::from_iter(tables.iter().filter(|(_, rows)| !rows.is_empty()));
    if tables.is_empty() {
        return Ok(());
    }
    let mut db = db.begin().await?;
    let mut upserts = Vec::new();
    let mut arrays = Vec::new();
    for (layout, rows) in &tables {
        layout.force_row_security(&mut db, false).await?;
        layout.make_room(&mut db, rows).await?;
        // Rows from before and after a migration have different columns.
        for alike in rows.chunk_by(|one, other| one.keys().eq(other.keys())) {
            let number = upserts.len() + 1;
            upserts.push(format!("upsert_{number} as ({})", layout.upsert(&alike[0], number)));
            arrays.push(to_list(alike));
        }
    }
    let statement = sqlx::query(AssertSqlSafe(format!("with {} select", upserts.join(", "))));
    arrays.into_iter().fold(statement, sqlx::query::Query::bind).execute(&mut *db).await?;
    for (layout, _) in &tables {
        layout.force_row_security(&mut db, true).await?;
    }
    db.commit().await
}

fn list<'a>(columns: impl Iterator<Item = &'a Column>, written: fn(&str) -> String) -> String {
    columns.map(|column| written(&column.quoted)).collect::<Vec<_>>().join(", ")
}

pub(super) fn to_list(rows: &[Row]) -> String {
    to_text(&rows.iter().cloned().collect())
}

pub(super) fn to_text(value: &Value) -> String {
    state::to_json(value).to_string()
}

pub(super) fn from_text<T: serde::de::DeserializeOwned>(json: &str) -> anyhow::Result<T> {
    Ok(serde_json::from_value(state::from_json(&Json::parse(json.as_bytes())?))?)
}
