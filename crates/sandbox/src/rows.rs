//! The rows of a service's tables as JSON, and their comparison without the values that differ in every run.

mod comparer;

use std::collections::{BTreeMap, BTreeSet};

use envelope::json::Json;
use sqlx::{AssertSqlSafe, PgConnection, SqlSafeStr, SqlStr};

pub use comparer::{Comparer, Row, is_within, plain_number};

/// Follows the path of a null. Of an unstable value it thus still counts whether it is null.
pub(crate) const IS_NULL: &str = " is null";

/// The query that reads the service's own tables and its sagas. Generated columns follow from the others.
const SELECT_ALL: &str = r"
    select coalesce(string_agg(format('select %L, to_jsonb(t.*)::text from (select %s from %1$s) t', name, columns), ' union all '),
                    'select null::text, null::text where false')
    from (select c.oid::regclass::text as name, string_agg(quote_ident(attname), ', ') as columns
          from pg_class c
          join pg_namespace n on n.oid = relnamespace
          join pg_attribute on attrelid = c.oid and attnum > 0 and not attisdropped and attgenerated = ''
          where relkind in ('r', 'p') and not relispartition and relname <> '_sqlx_migrations'
            and nspname <> 'information_schema' and nspname not like 'pg\_%'
            and (nspname <> 'mesh' or relname = 'saga_state' and attname in ('saga', 'key', 'state'))
          group by c.oid) as tables";

/// Reads the tables of one database.
pub struct Reader(SqlStr);

/// Rows by their table. Events can be compared with them, under a name of their own.
#[derive(Debug, Clone, Default)]
pub struct Rows(BTreeMap<String, Vec<Json>>);

/// The values that two runs of the same code do not agree on, such as times and random ids, by table and path.
#[derive(Debug, Default)]
pub struct Unstable(BTreeMap<String, Comparer>);

impl Reader {
    /// Builds the query for the tables that the database has now.
    pub async fn new(connection: &mut PgConnection) -> sqlx::Result<Self> {
        let select: String = sqlx::query_scalar(SELECT_ALL).fetch_one(connection).await?;
        Ok(Self(AssertSqlSafe(select).into_sql_str()))
    }

    /// Reads every row of those tables in one statement.
    pub async fn read(&self, connection: &mut PgConnection) -> anyhow::Result<Rows> {
        let mut rows = Rows::default();
        for (table, row) in sqlx::query_as::<_, (String, String)>(self.0.clone()).fetch_all(connection).await? {
            rows.add(&table, Json::parse(row.as_bytes())?);
        }
        Ok(rows)
    }
}

impl Rows {
    /// Adds a row to a table. An equal row is kept too.
    pub fn add(&mut self, table: &str, row: Json) {
        self.0.entry(table.to_owned()).or_default().push(row);
    }

    /// Each row with the name of its table, ordered by table.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Json)> {
        self.0.iter().flat_map(|(table, rows)| rows.iter().map(move |row| (table.as_str(), row)))
    }

    /// Each row as text, after its table.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = Vec::from_iter(self.iter().map(|(table, row)| format!("{table} {row}")));
        lines.sort();
        lines
    }

    /// Whether both hold the same rows in any order, apart from the unstable values.
    pub fn equals(&self, other: &Self, unstable: &Unstable) -> bool {
        self.iter().count() == other.iter().count() && self.without(other, unstable).0.is_empty()
    }

    /// The rows that `other` lacks. Equal rows count one by one.
    pub fn without(&self, other: &Self, unstable: &Unstable) -> Self {
        let mut rest = Self::default();
        for (table, rows) in &self.0 {
            let comparer = unstable.0.get(table).cloned().unwrap_or_default();
            for position in comparer.lacking(&self.flattened(table), &other.flattened(table)) {
                rest.add(table, rows[position].clone());
            }
        }
        rest
    }

    fn flattened(&self, table: &str) -> Vec<Row> {
        self.0.get(table).into_iter().flatten().map(flatten).collect()
    }
}

/// The values of a row by their paths.
pub(crate) fn flatten(row: &Json) -> Row {
    let cell = |(path, value): (String, Json)| {
        let path = path.trim_start_matches('/').replace('/', ".");
        match value {
            Json::Null => (path + IS_NULL, String::new()),
            Json::Number(literal) => (path, plain_number(&literal).to_owned()),
            other => (path, other.to_string()),
        }
    };
    leaves(row).into_iter().map(cell).collect()
}

impl Unstable {
    /// Takes these columns of a table for unstable, also in whether they are null.
    pub fn of_columns(table: &str, columns: &BTreeSet<String>) -> Self {
        let ignored = columns.iter().flat_map(|column| [column.clone(), format!("{column}{IS_NULL}")]).collect();
        Self([(table.to_owned(), Comparer { ignored })].into())
    }

    /// Notes where the results of two runs of the same code differ.
    pub fn learn(&mut self, one: &Rows, other: &Rows) {
        for table in one.0.keys().chain(other.0.keys().filter(|table| !one.0.contains_key(*table))) {
            let comparer = self.0.entry(table.clone()).or_default();
            let paths = comparer.unstable(&one.flattened(table), &other.flattened(table));
            comparer.ignored.extend(paths);
        }
    }

    /// The places, as `<table>/<column>`.
    pub fn names(&self) -> impl Iterator<Item = String> {
        self.0.iter().flat_map(|(table, comparer)| {
            let paths = comparer.ignored.iter().filter(|path| !path.ends_with(IS_NULL));
            paths.map(move |path| format!("{table}/{}", path.replace('.', "/")))
        })
    }
}

/// The values in a JSON value that hold no further ones, by paths such as `/lines/0/sku`.
pub fn leaves(json: &Json) -> BTreeMap<String, Json> {
    let children: Vec<(String, &Json)> = match json {
        Json::Array(items) => items.iter().enumerate().map(|(index, item)| (index.to_string(), item)).collect(),
        other => other.fields().iter().map(|(name, value)| (name.clone(), value)).collect(),
    };
    if children.is_empty() {
        return [(String::new(), json.clone())].into();
    }
    let below = |(name, child): (String, &Json)| {
        leaves(child).into_iter().map(move |(path, it)| (format!("/{name}{path}"), it))
    };
    children.into_iter().flat_map(below).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(rows: &[&str]) -> Rows {
        Rows([("t".to_owned(), rows.iter().map(|row| Json::parse(row.as_bytes()).unwrap()).collect())].into())
    }

    #[test]
    fn only_values_that_two_runs_agree_on_are_compared() {
        let run = |at: u32, n: &str| {
            rows(&[&format!(r#"{{"at": {at}, "n": {n}, "by": {{"k{at}": 1}}}}"#), r#"{"at": null}"#])
        };
        let mut unstable = Unstable::default();
        assert!(!run(1, "1.5").equals(&run(3, "1.5"), &unstable));
        unstable.learn(&run(1, "1.5"), &run(2, "1.5"));
        assert_eq!(Vec::from_iter(unstable.names()), ["t/at", "t/by"]);
        assert!(run(1, "1.5").equals(&run(3, "1.50"), &unstable));
        assert!(!run(1, "1.5").equals(&run(3, "15"), &unstable));
        assert!(!rows(&[r#"{"at": null}"#]).equals(&rows(&[r#"{"at": 1}"#]), &unstable));
        assert_eq!(rows(&["1", "1", "2"]).without(&rows(&["1", "2"]), &unstable).lines(), ["t 1"]);
    }
}
