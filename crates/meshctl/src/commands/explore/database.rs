//! Saves and restores the database of a service in the sandbox, and takes the events that the service commits.

use std::rc::Rc;

use anyhow::Context;
use envelope::{RawMessage, Timestamp, headers};
use replay::StoredEvent;
use sqlx::{AssertSqlSafe, Connection, PgConnection, SqlSafeStr, SqlStr};
use time::OffsetDateTime;

/// Diverts committed events from the outbox: the stream cannot be rewound, and would take the events of a second interleaving for
/// duplicates. This connection bypasses triggers and foreign keys, so that it can put any rows back.
const PREPARE: &str = "
    create table mesh.diverted (like mesh.outbox);
    create function mesh.divert() returns trigger language plpgsql security definer
        as 'begin insert into mesh.diverted select new.*; return null; end';
    create trigger divert before insert on mesh.outbox for each row execute function mesh.divert();
    set session_replication_role = replica;
    set jit = off";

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
    select false as is_scheduled, subject, headers, payload, occurred_at, key_version, '' as event, null as due_at, seq from published
    union all
    select true, subjects[1], headers[1], payloads[1], now(), 1, event, due_at, id from mesh.scheduled
    order by event, due_at, seq";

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
    subject: String,
    headers: String,
    payload: Vec<u8>,
    occurred_at: OffsetDateTime,
    key_version: i64,
}

/// A database at one moment.
#[derive(Debug, Clone, Default)]
pub(super) struct Snapshot {
    /// The rows of each table, as an array literal. Snapshots share those that are unchanged.
    rows: Vec<Rc<str>>,
    sequences: String,
    /// Equal for snapshots that differ only in times from the clock.
    pub(super) digest: String,
}

/// The events in a database after a step.
#[derive(Default)]
pub(super) struct Events {
    /// Those that the step published, in order.
    pub(super) published: Vec<StoredEvent>,
    /// All that wait, by type and then by due time.
    pub(super) scheduled: Vec<StoredEvent>,
}

/// The superuser's connection to a service's database.
pub(super) struct Database {
    pub(super) connection: PgConnection,
    tables: Vec<Table>,
    select_all: SqlStr,
    /// The database as it was last saved or restored.
    current: Snapshot,
    /// The database before any flow.
    initial: Snapshot,
}

impl Database {
    pub(super) async fn open(url: &str) -> anyhow::Result<Self> {
        let mut connection = PgConnection::connect(url).await?;
        sqlx::raw_sql(PREPARE).execute(&mut connection).await?;
        let tables: Vec<Table> = sqlx::query_as(TABLES).fetch_all(&mut connection).await?;
        let sorted =
            |values: &str, table: &str| format!("array(select row({values})::text from {table} t order by 1)::text");
        let rows: Vec<String> = tables.iter().map(|table| sorted("t.*", &table.name)).collect();
        let compared: Vec<String> =
            tables.iter().filter_map(|it| Some(sorted(it.compared.as_ref()?, &it.name))).collect();
        let select = format!(
            "select array[{}], ({SEQUENCES}), md5(array[{}]::text[]::text)",
            rows.join(", "),
            compared.join(", ")
        );
        let (current, initial) = Default::default();
        let mut database =
            Self { connection, tables, select_all: AssertSqlSafe(select).into_sql_str(), current, initial };
        database.initial = database.save().await?;
        Ok(database)
    }

    /// Takes a snapshot. This has to follow every change, because [`Database::restore`] relies on it.
    pub(super) async fn save(&mut self) -> sqlx::Result<Snapshot> {
        let (rows, sequences, digest): (Vec<String>, _, _) =
            sqlx::query_as(self.select_all.clone()).fetch_one(&mut self.connection).await?;
        let shared = |(index, rows): (usize, String)| {
            self.current.rows.get(index).filter(|known| ***known == rows).cloned().unwrap_or_else(|| rows.into())
        };
        self.current = Snapshot { rows: rows.into_iter().enumerate().map(shared).collect(), sequences, digest };
        Ok(self.current.clone())
    }

    pub(super) async fn restore(&mut self, snapshot: &Snapshot) -> anyhow::Result<()> {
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

    /// Removes all traces of earlier flows.
    pub(super) async fn reset(&mut self) -> anyhow::Result<()> {
        self.restore(&self.initial.clone()).await
    }

    /// Takes the snapshot from which a flow starts, once its state is imported. The saga states that other flows left between its
    /// steps are dropped, since they fit the captured interleaving only.
    pub(super) async fn save_start(&mut self) -> sqlx::Result<Snapshot> {
        if self.tables.iter().any(|table| table.name == "mesh.saga_step") {
            sqlx::raw_sql("delete from mesh.saga_step").execute(&mut self.connection).await?;
        }
        self.save().await
    }

    /// The first of the service's own tables that differs from a snapshot.
    pub(super) fn changed_since(&self, snapshot: &Snapshot) -> Option<&str> {
        let mut tables = self.tables.iter().zip(snapshot.rows.iter().zip(&self.current.rows));
        tables.find(|(table, (old, new))| table.compared.is_some() && old != new).map(|(table, _)| table.name.as_str())
    }

    pub(super) async fn take_events(&mut self) -> anyhow::Result<Events> {
        let mut events = Events::default();
        for row in sqlx::query_as::<_, EventRow>(EVENTS).fetch_all(&mut self.connection).await? {
            let (mut all, time): (Vec<_>, _) =
                (serde_json::from_str(&row.headers)?, Timestamp::from_offset(row.occurred_at));
            all.push((headers::CE_TIME.to_owned(), time.to_string()));
            all.push((headers::CE_SEQUENCE.to_owned(), format!("{:020}", row.key_version)));
            let event =
                StoredEvent::new(RawMessage { subject: row.subject, headers: all, body: row.payload }, 1, time)?;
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
        let service = mesh::Service::new("rewound", "1", sqlx::migrate::Migrator::DEFAULT);
        let (throwaway, bed) = mesh::testing::TestBed::start(service).await.unwrap();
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
