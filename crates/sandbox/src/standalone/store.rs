//! The database of one service during the experiments.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Context;
use capture::StoredEvent;
use sagamesh_testkit::wait;
use serde_json::Value;
use sqlx::{AssertSqlSafe, PgConnection};

use super::pool::Pool;
use crate::diverted::{DIVERT, OutboxRow};
use crate::servers::Servers;
use crate::start;
use crate::stepped::SteppedMesh;
use crate::tables::{self, SAGAS, Table};

const DISCONNECTED_WITHIN: Duration = Duration::from_secs(60);

/// The tables of the runtime that a step writes, or into which a state is imported.
const OF_THE_RUNTIME: &str = "call dead_letter delivery_attempt diverted flow found_rows held_event idempotency inbox key_version \
                              request saga_state saga_step scheduled written";

/// The counters also have what a transaction did before it failed.
const USED: &str = "
    select coalesce(pg_partition_root(relid), relid)::oid::bigint from pg_stat_user_tables
    where seq_scan + coalesce(idx_scan, 0) + n_tup_ins > 0";

/// The query for the position of each of the service's sequences, and the table that owns it.
const SELECT_SEQUENCES: &str = "
    select coalesce(string_agg(format('select %L::text, last_value, is_called, %L::bigint from %1$s', format('%I.%I', nspname, relname), refobjid),
                               ' union all '),
                    'select null::text, 0::bigint, false, null::bigint where false')
    from pg_class c join pg_namespace n on n.oid = relnamespace
    left join pg_depend on classid = 'pg_class'::regclass and objid = c.oid and refclassid = classid and deptype in ('a', 'i')
    where relkind = 'S' and nspname <> 'mesh' and relpersistence <> 't'";

/// A sequence's name, its last value, whether that was given out, and the id of its table.
type Sequence = (String, i64, bool, Option<i64>);

pub(super) struct Store {
    pub(super) db: PgConnection,
    /// One for each table that the flows have used.
    pub(super) pools: Vec<Pool>,
    select_sequences: String,
    /// As the dump has them.
    sequences: Vec<Sequence>,
}

/// The names of the tables that the steps on `mesh` have used, for each service that has a dump or `--load`.
pub(super) async fn used_tables(
    mesh: SteppedMesh,
    servers: &Servers,
) -> anyhow::Result<BTreeMap<String, BTreeSet<String>>> {
    // A session reports its counters at the latest as it ends.
    drop(mesh);
    let mut used = BTreeMap::new();
    for (service, _) in servers.inputs().iter().filter(|(service, inputs)| inputs.start != **service) {
        let url = servers.superuser_url(service).context("it has no database")?;
        let disconnected = wait::until("the end of the service's sessions", DISCONNECTED_WITHIN, || async {
            let select = "select count(*) from pg_stat_activity
                          where datname = current_database() and usename <> current_user and backend_type = 'client backend'";
            let mut db = tables::connect(&url).await.map_err(|error| error.to_string())?;
            let sessions: i64 =
                sqlx::query_scalar(select).fetch_one(&mut db).await.map_err(|error| error.to_string())?;
            if sessions == 0 { Ok(db) } else { Err(format!("{sessions} are left")) }
        });
        let mut db = disconnected.await?;
        let ids: Vec<i64> = sqlx::query_scalar(USED).fetch_all(&mut db).await?;
        let tables =
            Table::all(&mut db).await?.into_iter().filter(|table| ids.contains(&table.id) && table.name != SAGAS);
        used.insert(service.clone(), tables.map(|table| table.name).collect());
    }
    Ok(used)
}

impl Store {
    /// Moves the rows of the `used` tables into their pools.
    pub(super) async fn open(superuser_url: &str, used: &BTreeSet<String>) -> anyhow::Result<Self> {
        let mut db = tables::connect(superuser_url).await?;
        sqlx::raw_sql(DIVERT).execute(&mut db).await?;
        let mut pools = Vec::new();
        for table in Table::all(&mut db).await?.into_iter().filter(|table| used.contains(&table.name)) {
            pools.push(Pool::fill(&mut db, table).await?);
        }
        if !pools.is_empty() {
            let tables = Vec::from_iter(pools.iter().map(|pool| pool.table.own_rows())).join(", ");
            sqlx::raw_sql(AssertSqlSafe(format!("truncate {tables} cascade"))).execute(&mut db).await?;
        }
        let select_sequences: String = sqlx::query_scalar(SELECT_SEQUENCES).fetch_one(&mut db).await?;
        let sequences = sqlx::query_as(AssertSqlSafe(select_sequences.as_str())).fetch_all(&mut db).await?;
        Ok(Self { db, pools, select_sequences, sequences })
    }

    /// Removes all traces of the last experiment, and puts the chosen rows in place.
    pub(super) async fn rewind(&mut self) -> sqlx::Result<()> {
        let own = self.pools.iter_mut().map(Pool::place);
        let of_runtime = OF_THE_RUNTIME.split_whitespace().map(|table| format!("delete from mesh.{table};"));
        let statements = String::from_iter(own.chain(of_runtime));
        sqlx::raw_sql(AssertSqlSafe(statements)).execute(&mut self.db).await?;
        for (name, last, is_called, _) in self.moved_sequences().await? {
            let set = sqlx::query("select setval($1::text::regclass, $2, $3)").bind(name).bind(last).bind(is_called);
            set.execute(&mut self.db).await?;
        }
        Ok(())
    }

    /// The sequences that the last experiment has moved, as they were before it.
    async fn moved_sequences(&mut self) -> sqlx::Result<Vec<Sequence>> {
        let now: Vec<Sequence> =
            sqlx::query_as(AssertSqlSafe(self.select_sequences.as_str())).fetch_all(&mut self.db).await?;
        Ok(self.sequences.iter().filter(|sequence| !now.contains(sequence)).cloned().collect())
    }

    /// The entries of `mesh.start` for the sequences that the last experiment has moved, and for those of the used tables.
    pub(super) async fn sequence_entries(&mut self) -> anyhow::Result<Vec<Value>> {
        let moved = self.moved_sequences().await?;
        let is_used = |sequence @ (.., table): &&Sequence| {
            moved.contains(sequence) || self.pools.iter().any(|pool| Some(pool.table.id) == *table)
        };
        self.sequences
            .iter()
            .filter(is_used)
            .map(|(name, last, is_called, _)| Ok(start::sequence(name, *last, *is_called)?))
            .collect()
    }

    /// Takes the events that were committed since the last call. They get the sequences after `last`.
    pub(super) async fn take_events(&mut self, last: u64) -> anyhow::Result<Vec<StoredEvent>> {
        let take = "with published as (delete from mesh.diverted returning *) select * from published order by seq";
        let rows: Vec<OutboxRow> = sqlx::query_as(take).fetch_all(&mut self.db).await?;
        rows.into_iter().zip(last + 1..).map(|(row, sequence)| row.into_event(sequence)).collect()
    }
}
