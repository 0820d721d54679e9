//! Reads what the triggers in one database have noted.

use capture::writes::{Writes, WrittenTable};
use envelope::json::Json;
use sqlx::PgConnection;
use uuid::Uuid;

use super::ROWS_MAX;
use super::changes::{self, Change};
use crate::tables::{self, Table};

/// The most notes of one step that are read. A step may write each of its rows several times.
const NOTES_MAX: usize = 10 * ROWS_MAX;

pub(super) struct Recorder {
    connection: PgConnection,
    tables: Vec<Table>,
    /// The number of the last note that was read or skipped.
    read: i64,
}

impl Recorder {
    pub(super) async fn start(superuser_url: &str) -> sqlx::Result<Self> {
        let mut connection = tables::connect(superuser_url).await?;
        sqlx::raw_sql(include_str!("recorder.sql")).execute(&mut connection).await?;
        let tables = Table::all(&mut connection).await?;
        for table in &tables {
            let call = sqlx::query("call mesh.note_writes($1::text::regclass, $2)");
            call.bind(&table.qualified).bind(table.nullable_json()).execute(&mut connection).await?;
        }
        Ok(Self { connection, tables, read: 0 })
    }

    /// Ignores all that was written so far.
    pub(super) async fn skip(&mut self) -> sqlx::Result<()> {
        let last = sqlx::query_scalar("select greatest(max(number), $1) from mesh.written").bind(self.read);
        self.read = last.fetch_one(&mut self.connection).await?;
        Ok(())
    }

    /// Adds what was written since the last call to `writes`, as the work of one step.
    pub(super) async fn take(&mut self, event: Uuid, handler: &str, writes: &mut Writes) -> anyhow::Result<()> {
        let select = "select relation::bigint, before::text, after::text, (select max(number) from mesh.written)
                      from mesh.written where number > $1 order by number limit $2";
        let select = sqlx::query_as(select).bind(self.read).bind(i64::try_from(NOTES_MAX)?);
        let notes: Vec<(i64, Option<String>, Option<String>, i64)> = select.fetch_all(&mut self.connection).await?;
        let Some((.., last)) = notes.first() else { return Ok(()) };
        self.read = *last;
        for table in &self.tables {
            let of_table = notes.iter().filter(|(relation, ..)| *relation == table.id);
            for Change { before, after } in
                changes::net(of_table.map(|(_, before, after, _)| (before.as_deref(), after.as_deref())))
            {
                let parse = |row: Option<&str>| row.map(|row| Json::parse(row.as_bytes())).transpose();
                let Some(row) =
                    changes::written_row(table, (event, handler), parse(before)?.as_ref(), parse(after)?.as_ref())
                else {
                    continue;
                };
                writes.rows.push(row);
                let layout = || WrittenTable { columns: table.layout(), ..WrittenTable::default() };
                writes.tables.entry(table.name.clone()).or_insert_with(layout);
            }
        }
        Ok(())
    }
}
