//! Keeps the dump's rows of one table aside, and puts a choice of them into the table for each experiment.

use std::collections::BTreeSet;

use envelope::json::Json;
use sqlx::{AssertSqlSafe, PgConnection};

use crate::tables::Table;

/// A table with no more rows is small. All its columns are searched for values, and not only those with an index.
pub(super) const SMALL: i64 = 1000;
/// A value that more rows have in one column says nothing about any of them.
const MATCHES_MAX: i64 = 50;
/// The most rows that one search finds.
const FOUND_MAX: i64 = 300;

/// The rows are numbered from 0, in the order of the dump.
pub(super) struct Pool {
    pub(super) table: Table,
    pub(super) count: i64,
    /// The rows of the next experiment.
    pub(super) chosen: Choice,
    /// The rows of the last one.
    placed: Choice,
}

#[derive(Clone, Default)]
pub(super) struct Choice {
    pub(super) rows: BTreeSet<i64>,
    /// All rows from this one on, besides `rows`.
    pub(super) from: Option<i64>,
}

impl Pool {
    /// Copies the table's rows. The caller empties the table.
    pub(super) async fn fill(db: &mut PgConnection, table: Table) -> sqlx::Result<Self> {
        let mut pool = Self { table, count: 0, chosen: Choice::default(), placed: Choice::default() };
        let name = pool.name();
        let columns = pool.table.column_list();
        let rows = pool.table.own_rows();
        let fill = format!(
            r#"create unlogged table {name} as select row_number() over () - 1 as "mesh.n", {columns} from {rows};
               create index on {name} ("mesh.n"); analyze {name} ("mesh.n")"#
        );
        sqlx::raw_sql(AssertSqlSafe(fill)).execute(&mut *db).await?;
        let count = format!(r#"select coalesce(max("mesh.n") + 1, 0) from {name}"#);
        pool.count = sqlx::query_scalar(AssertSqlSafe(count)).fetch_one(db).await?;
        Ok(pool)
    }

    fn name(&self) -> String {
        format!("mesh.pool_{}", self.table.id)
    }

    /// The statements that make the table hold the chosen rows. A long run of rows is not copied anew: the writes of the last
    /// experiment are undone instead.
    pub(super) fn place(&mut self) -> String {
        let pool = self.name();
        let rows = self.table.own_rows();
        let placed = self.placed.condition();
        let chosen = self.chosen.condition();
        let statements = match (self.placed.from, self.chosen.from) {
            (Some(old), Some(new)) => {
                let single = listed(self.placed.rows.union(&self.chosen.rows));
                let near =
                    format!(r#"("mesh.n" between {} and {} or "mesh.n" = any ({single}))"#, old.min(new), old.max(new));
                let [left, entered] = [(&placed, &chosen), (&chosen, &placed)]
                    .map(|(is_in, is_out)| format!("(select * from {pool} where {near} and {is_in} and not {is_out})"));
                let [written, overwritten] =
                    [("after", "before"), ("before", "after")].map(|(is, was)| self.noted(is, was));
                [self.delete(&written), self.insert(&overwritten), self.delete(&left), self.insert(&entered)].concat()
            }
            _ => {
                format!("delete from {rows};")
                    + &self.insert(&format!(r#"(select * from {pool} where {chosen} order by "mesh.n")"#))
            }
        };
        self.placed = self.chosen.clone();
        statements
    }

    /// The rows that the recorder has noted in the column `is`, and not in the column `was`.
    fn noted(&self, is: &str, was: &str) -> String {
        let Table { id, qualified, .. } = &self.table;
        let side = |side: &str| format!("select {side} from mesh.written where relation = {id} and {side} is not null");
        format!(
            "(select r.* from ({} except all {}) as w (content), jsonb_populate_record(null::{qualified}, content) r)",
            side(is),
            side(was)
        )
    }

    fn delete(&self, source: &str) -> String {
        let table = &self.table;
        format!(
            "delete from {} t using {source} p where {} = {};",
            table.own_rows(),
            table.identity("t"),
            table.identity("p")
        )
    }

    fn insert(&self, source: &str) -> String {
        let table = &self.table.qualified;
        let columns = self.table.column_list();
        // A row that a capture has as it was found may be there already.
        let conflict = if self.placed.from.is_some() && self.table.has_key() { "on conflict do nothing" } else { "" };
        format!("insert into {table} ({columns}) overriding system value select {columns} from {source} p {conflict};")
    }

    /// The columns by which a handler may look for rows.
    fn searched_columns(&self) -> impl Iterator<Item = &str> {
        let columns = self.table.columns.iter().filter(|it| it.is_indexed || self.count <= SMALL);
        columns.filter(|it| "NSU".contains(it.category) && !it.is_json()).map(|it| it.quoted.as_str())
    }

    /// Also chooses the rows that have one of `values`. Returns the values by which those may lead to further rows.
    pub(super) async fn choose_matches(
        &mut self,
        db: &mut PgConnection,
        values: &[String],
    ) -> sqlx::Result<Vec<String>> {
        let pool = self.name();
        let in_column = |column: &str| {
            format!(
                r#"select "mesh.n", count(*) over (partition by {column}::text) from {pool} where {column}::text in (select unnest($1))"#
            )
        };
        let matches = Vec::from_iter(self.searched_columns().map(in_column)).join(" union all ");
        if matches.is_empty() {
            return Ok(Vec::new());
        }
        let texts = Vec::from_iter(self.searched_columns().map(|column| format!("{column}::text"))).join(", ");
        let select = format!(
            r#"select "mesh.n", array_remove(array[{texts}], null) from {pool} where "mesh.n" in (
                   select n from ({matches}) as matches (n, alike) where alike <= {MATCHES_MAX} and n <> all ({})
                   group by n order by min(alike), n desc limit {FOUND_MAX})"#,
            listed(&self.chosen.rows)
        );
        let found: Vec<(i64, Vec<String>)> = sqlx::query_as(AssertSqlSafe(select)).bind(values).fetch_all(db).await?;
        self.chosen.rows.extend(found.iter().map(|(number, _)| number));
        Ok(found.into_iter().flat_map(|(_, values)| values).collect())
    }

    /// The rows whose keys have one of these digests.
    pub(super) async fn with_digests(&self, db: &mut PgConnection, digests: &[&str]) -> sqlx::Result<BTreeSet<i64>> {
        if digests.is_empty() {
            return Ok(BTreeSet::new());
        }
        let select =
            format!(r#"select "mesh.n" from {} p where {} = any ($1) limit {FOUND_MAX}"#, self.name(), self.digest());
        Ok(BTreeSet::from_iter(sqlx::query_scalar::<_, i64>(AssertSqlSafe(select)).bind(digests).fetch_all(db).await?))
    }

    fn digest(&self) -> String {
        format!("md5({}::text)", self.table.identity("p"))
    }

    /// The digest and the content of each chosen row.
    pub(super) async fn chosen_rows(&self, db: &mut PgConnection) -> anyhow::Result<Vec<(String, Json)>> {
        let digest = self.digest();
        let pool = self.name();
        let chosen = self.chosen.condition();
        let select = format!(
            r#"select {digest}, (mesh.row_as_json(p.*, $1) - 'mesh.n')::text from {pool} p where {chosen} order by "mesh.n""#
        );
        let rows: Vec<(String, String)> =
            sqlx::query_as(AssertSqlSafe(select)).bind(self.table.nullable_json()).fetch_all(db).await?;
        rows.into_iter().map(|(digest, row)| Ok((digest, Json::parse(row.as_bytes())?))).collect()
    }
}

impl Choice {
    fn condition(&self) -> String {
        let run = self.from.map(|from| format!(r#" or "mesh.n" >= {from}"#)).unwrap_or_default();
        format!(r#"("mesh.n" = any ({}){run})"#, listed(&self.rows))
    }
}

fn listed<'a>(numbers: impl IntoIterator<Item = &'a i64>) -> String {
    format!("'{{{}}}'::bigint[]", Vec::from_iter(numbers.into_iter().map(i64::to_string)).join(","))
}
