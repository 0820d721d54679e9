//! Saves and restores the database of a service in the sandbox, and takes the events that the service commits.

mod layout;

use std::rc::Rc;
use std::time::Duration;

use anyhow::Context;
use capture::StoredEvent;
use envelope::json::Json;
use sandbox::diverted::{DIVERT, OutboxRow};
use sandbox::start;
use serde_json::Value;
use sqlx::{AssertSqlSafe, Connection, PgConnection, SqlSafeStr, SqlStr};
use uuid::Uuid;

pub(crate) use layout::Layout;

/// This connection bypasses triggers and foreign keys, so that it can put any rows back.
const PREPARE: &str = "set session_replication_role = replica; set jit = off";

const REFUSAL: &str = include_str!("database/refusal.sql");

/// The service's own tables, and those of the runtime that a step writes.
///
/// A time between now and the moment of a comparison was read from the clock. It is left out, or no two states would be equal.
const TABLES: &str = r"
    select c.oid::regclass::text as name,
           string_agg(quote_ident(attname), ', ') filter (where attgenerated = '') as columns,
           case when n.nspname <> 'mesh' then string_agg(format(
                    case when atttypid in ('timestamptz'::regtype, 'timestamp'::regtype)
                         then 'case when %1$I between %2$L and now() then %2$L else %1$I end' else '%I' end,
                    attname, now()), ', ')
                when relname = 'saga_state' then 'saga, key, state::jsonb'
                when relname = 'key_version' then 'partition_key, version'
           end as compared
    from pg_class c
    join pg_namespace n on n.oid = relnamespace
    join pg_attribute on attrelid = c.oid and attnum > 0 and not attisdropped
    where relkind in ('r', 'p') and not relispartition and relname <> '_sqlx_migrations'
      and n.nspname <> 'information_schema' and n.nspname not like 'pg\_%'
      and (n.nspname <> 'mesh' or relname in
           ('call', 'dead_letter', 'delivery_attempt', 'inbox', 'key_version', 'saga_state', 'saga_step', 'scheduled'))
    group by c.oid, n.nspname";

/// The statements that set the service's sequences to where they are now.
const SEQUENCES: &str = "
    select coalesce(string_agg(format('select setval(%s, %s, %L);', seqrelid, coalesce(last, seqstart), last is not null), ''), '')
    from pg_sequence join pg_class on oid = seqrelid, pg_sequence_last_value(seqrelid) as last
    where relnamespace <> 'mesh'::regnamespace and relpersistence <> 't'";

const EVENTS: &str = "
    with published as (delete from mesh.diverted returning *)
    select false as is_scheduled, subject, headers, payload, occurred_at, key_version, '' as event, null as due_at, seq,
           null::float8 as due_in
    from published
    union all
    select true, subjects[1], headers[1], payloads[1], now(), 1, event, due_at, id,
           greatest(0, least(1e12, extract(epoch from due_at) - extract(epoch from now())))::float8
    from mesh.scheduled
    order by event, due_at, seq";

/// Removes the runtime's records of a delivery.
const FORGET: &str = "
    with claim as (delete from mesh.inbox where event_id = $1 and subscriber = $2),
         call as (delete from mesh.call where event_id = $1 and subscriber = $2)
    delete from mesh.saga_step where event_id = $1 and subscriber = $2";

#[derive(sqlx::FromRow)]
struct Table {
    name: String,
    /// The columns that can be written.
    columns: String,
    /// The values that tell two states apart. None where the rows follow from the steps that were taken.
    compared: Option<String>,
}

#[derive(sqlx::FromRow)]
struct EventRow {
    is_scheduled: bool,
    #[sqlx(flatten)]
    event: OutboxRow,
    /// In seconds.
    due_in: Option<f64>,
}

/// A database at one moment.
#[derive(Debug, Clone, Default)]
pub(crate) struct Snapshot {
    /// The rows of each table, as an array literal. Snapshots share those that are unchanged.
    rows: Vec<Rc<str>>,
    sequences: String,
    /// Equal for snapshots that differ only in times from the clock.
    pub(crate) digest: String,
    /// The number of rows in the inbox.
    pub(crate) claims: i64,
}

impl Snapshot {
    /// The content of each table, as text.
    pub(crate) fn texts(&self) -> impl Iterator<Item = &str> {
        self.rows.iter().map(|rows| &**rows)
    }

    /// Whether the service's own tables or its sagas hold this text.
    pub(crate) fn contains(&self, text: &str, database: &Database) -> bool {
        database.tables.iter().zip(&self.rows).any(|(table, rows)| table.compared.is_some() && rows.contains(text))
    }
}

/// The events in a database after a step.
#[derive(Default)]
pub(crate) struct Outbox {
    /// Those that the step published, in order.
    pub(crate) published: Vec<StoredEvent>,
    /// All that wait, by type and then by due time.
    pub(crate) scheduled: Vec<StoredEvent>,
    /// How long it is until each of those is due.
    pub(crate) due_in: Vec<Duration>,
}

/// Where a step was stopped while commits were refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refused {
    /// It had no transaction that claims or publishes.
    Nothing,
    Commit,
    /// Its library has added a stand-in for the user of its request, and its own code has not run.
    AfterStandIn,
}

/// The superuser's connection to a service's database.
pub(crate) struct Database {
    pub(crate) connection: PgConnection,
    /// The service's own tables.
    pub(crate) layouts: Vec<Layout>,
    tables: Vec<Table>,
    select_all: SqlStr,
    /// The database as it was last saved or restored.
    current: Snapshot,
    /// The database before any flow.
    initial: Snapshot,
}

impl Database {
    pub(crate) async fn open(url: &str) -> anyhow::Result<Self> {
        let mut connection = PgConnection::connect(url).await?;
        for sql in [DIVERT, PREPARE, REFUSAL] {
            sqlx::raw_sql(sql).execute(&mut connection).await?;
        }
        let tables: Vec<Table> = sqlx::query_as(TABLES).fetch_all(&mut connection).await?;
        let sorted =
            |values: &str, table: &str| format!("array(select row({values})::text from {table} t order by 1)::text");
        let rows: Vec<String> = tables.iter().map(|table| sorted("t.*", &table.name)).collect();
        let compared: Vec<String> =
            tables.iter().filter_map(|it| Some(sorted(it.compared.as_ref()?, &it.name))).collect();
        let select = format!(
            "select array[{}], ({SEQUENCES}), md5(array[{}]::text[]::text), (select count(*) from mesh.inbox)",
            rows.join(", "),
            compared.join(", ")
        );
        let layouts = Layout::read_all(&mut connection).await?;
        let (current, initial) = Default::default();
        let mut database =
            Self { connection, layouts, tables, select_all: AssertSqlSafe(select).into_sql_str(), current, initial };
        database.initial = database.save().await?;
        Ok(database)
    }

    /// Takes a snapshot. This has to follow every change, because [`Database::restore`] relies on it.
    pub(crate) async fn save(&mut self) -> sqlx::Result<Snapshot> {
        let (rows, sequences, digest, claims): (Vec<String>, _, _, _) =
            sqlx::query_as(self.select_all.clone()).fetch_one(&mut self.connection).await?;
        let shared = |(index, rows): (usize, String)| {
            self.current.rows.get(index).filter(|known| ***known == rows).cloned().unwrap_or_else(|| rows.into())
        };
        self.current = Snapshot { rows: rows.into_iter().enumerate().map(shared).collect(), sequences, digest, claims };
        Ok(self.current.clone())
    }

    pub(crate) async fn restore(&mut self, snapshot: &Snapshot) -> anyhow::Result<()> {
        for ((Table { name, columns, .. }, rows), current) in
            self.tables.iter().zip(&snapshot.rows).zip(&self.current.rows)
        {
            if rows != current {
                // The condition makes the deletion finish before the first row is inserted.
                let replace = format!(
                    "with deleted as (delete from {name} returning 1)
                     insert into {name} ({columns}) overriding system value
                     select {columns} from unnest($1::{name}[]) where (select count(*) from deleted) >= 0"
                );
                let replaced = sqlx::query(AssertSqlSafe(replace)).bind(&**rows).execute(&mut self.connection).await;
                replaced.with_context(|| format!("cannot restore the table {name}"))?;
            }
        }
        if snapshot.sequences != self.current.sequences {
            sqlx::raw_sql(AssertSqlSafe(snapshot.sequences.as_str())).execute(&mut self.connection).await?;
        }
        self.current = snapshot.clone();
        Ok(())
    }

    /// Makes the commit of every step fail, until [`Database::allow_commits`].
    pub(crate) async fn refuse_commits(&mut self) -> sqlx::Result<()> {
        sqlx::query("select setval('mesh.refusal', 1)").execute(&mut self.connection).await.map(drop)
    }

    /// Returns what was refused meanwhile.
    pub(crate) async fn allow_commits(&mut self) -> sqlx::Result<Refused> {
        let allow = "select last_value, setval('mesh.refusal', 0) from mesh.refusal";
        let state: i64 = sqlx::query_scalar(allow).fetch_one(&mut self.connection).await?;
        Ok(match state {
            2 => Refused::Commit,
            3 => Refused::AfterStandIn,
            _ => Refused::Nothing,
        })
    }

    /// Removes all traces of earlier flows.
    pub(crate) async fn reset(&mut self) -> anyhow::Result<()> {
        self.restore(&self.initial.clone()).await
    }

    /// Takes the snapshot from which a flow starts, once its state is imported. The saga states that other flows left between its
    /// steps are dropped, since they fit the captured interleaving only. So are the results of calls, which each step brings.
    pub(crate) async fn save_start(&mut self) -> sqlx::Result<Snapshot> {
        for table in self.tables.iter().filter(|table| ["mesh.saga_step", "mesh.call"].contains(&table.name.as_str())) {
            sqlx::raw_sql(AssertSqlSafe(format!("delete from {}", table.name))).execute(&mut self.connection).await?;
        }
        self.save().await
    }

    /// A snapshot in which a delivery has not been made, though its effects are there.
    pub(crate) async fn without(
        &mut self,
        snapshot: &Snapshot,
        event: Uuid,
        subscriber: &str,
    ) -> anyhow::Result<Snapshot> {
        self.restore(snapshot).await?;
        sqlx::query(FORGET).bind(event).bind(subscriber).execute(&mut self.connection).await?;
        Ok(self.save().await?)
    }

    /// The tables that differ from a snapshot, without those whose rows follow from the steps that were taken.
    pub(crate) fn changed_since(&self, snapshot: &Snapshot) -> Vec<String> {
        let tables = self.tables.iter().zip(snapshot.rows.iter().zip(&self.current.rows));
        let changed = tables.filter(|(table, (old, new))| table.compared.is_some() && old != new);
        changed.map(|(table, _)| table.name.clone()).collect()
    }

    /// The content of one table in a snapshot.
    pub(crate) fn text_of(&self, snapshot: &Snapshot, table: &str) -> anyhow::Result<Rc<str>> {
        let mut tables = self.tables.iter().zip(&snapshot.rows);
        tables.find(|(known, _)| known.name == table).map(|(_, rows)| Rc::clone(rows)).context("no such table")
    }

    /// The rows in such a content.
    pub(crate) async fn parse(&mut self, table: &str, text: &str) -> anyhow::Result<Vec<Json>> {
        let select = format!("select to_jsonb(t.*)::text from unnest($1::{table}[]) t");
        let rows: Vec<String> =
            sqlx::query_scalar(AssertSqlSafe(select)).bind(text).fetch_all(&mut self.connection).await?;
        rows.iter().map(|row| Ok(Json::parse(row.as_bytes())?)).collect()
    }

    /// The entries of a capture that take the service's own tables from their first content to that of a snapshot.
    pub(crate) async fn export(&mut self, snapshot: &Snapshot) -> anyhow::Result<Vec<Value>> {
        self.restore(snapshot).await?;
        let mut entries = start::sequences(&mut self.connection).await?;
        for Layout { name, columns, .. } in self.layouts.clone() {
            let text = self.text_of(snapshot, &name)?;
            if text != self.text_of(&self.initial, &name)? {
                entries.push(start::table(&name, &columns, &self.parse(&name, &text).await?)?);
            }
        }
        Ok(entries)
    }

    pub(crate) async fn take_events(&mut self) -> anyhow::Result<Outbox> {
        let mut events = Outbox::default();
        for row in sqlx::query_as::<_, EventRow>(EVENTS).fetch_all(&mut self.connection).await? {
            let event = row.event.into_event(1)?;
            events.due_in.extend(row.due_in.map(Duration::from_secs_f64));
            if row.is_scheduled { &mut events.scheduled } else { &mut events.published }.push(event);
        }
        Ok(events)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_step_from_a_restored_snapshot_reaches_the_same_state_at_another_time() {
        let service = sagamesh::Service::new("rewound", "1", sqlx::migrate::Migrator::DEFAULT);
        let (throwaway, bed) = sagamesh::testing::TestBed::start(service).await.unwrap();
        let run = async |sql: &'static str| sqlx::raw_sql(sql).execute(bed.pool()).await.unwrap();
        run(r#"create table "Odd name" (id int generated always as identity primary key, t text, twice int generated always as (2 * id) stored);
               create table child (id serial, parent int references "Odd name" on delete cascade, data jsonb, at timestamptz default now());
               insert into "Odd name" (t) values (e'"a\\,{)'), (''), (null); insert into child (parent, data) values (1, 'null')"#).await;
        let mut database = Database::open(throwaway.url()).await.unwrap();
        let mut after = async |step: &'static str| {
            database.reset().await.unwrap();
            assert_eq!(database.save().await.unwrap().rows, database.initial.rows);
            run(step).await;
            database.save().await.unwrap().digest
        };
        let step = r#"insert into "Odd name" default values; insert into child (parent) values (4)"#;
        assert_eq!(after(step).await, after(step).await);
        assert_ne!(
            after("update child set at = '2001-01-01'").await,
            after("update child set at = '2002-01-01'").await
        );
    }
}
