//! Samples memory, tables and backlogs during the soak, and defines how much each may grow.

use std::collections::BTreeMap;
use std::time::Duration;

use sqlx::PgPool;

use super::dead::{self, Dead};
use super::slope;
use crate::memory;
use crate::shop::{Progress, Shop};

/// Memory, tables, connections and open work at one moment, by name.
pub(super) struct Sample {
    pub(super) seconds: f64,
    values: BTreeMap<(String, Kind), f64>,
    /// By service and table.
    pub(super) dead: BTreeMap<(String, String), Dead>,
}

/// The kind of a sampled value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    /// Resident memory of a process.
    Memory,
    /// The size of the tables that hold only in-flight work.
    HotTables,
    /// Everything else: orders, entries, reservations, and what the runtime keeps for a window of days.
    History,
    /// Rows that vacuum has to remove.
    DeadRows,
    Connections,
    /// Events that are not published yet.
    Waiting,
    /// Orders that are not confirmed yet.
    Open,
}

/// The processes and databases that are sampled.
pub(super) struct Watched {
    processes: Vec<(String, u32)>,
    databases: Vec<(String, PgPool)>,
    progress: Progress,
}

/// Hot tables hold in-flight work and leases. All others grow with history.
const QUERY: &str = "
    with sizes as (
        select n_dead_tup, pg_total_relation_size(relid) as size,
               schemaname = 'mesh' and relname in ('outbox', 'outbox_lease', 'outbox_relay', 'outbox_dead', 'delivery_attempt',
                                                   'dead_letter', 'task_lease', 'reconcile_state') as is_hot
        from pg_stat_user_tables
    )
    select coalesce(sum(size) filter (where is_hot), 0)::float8, coalesce(sum(size) filter (where not is_hot), 0)::float8,
           coalesce(sum(n_dead_tup), 0)::float8,
           (select count(*) from pg_stat_activity where datname = current_database())::float8,
           (select count(*) from mesh.outbox)::float8
    from sizes";

const MIB: f64 = 1_024.0 * 1_024.0;

impl Watched {
    pub(super) fn of(shop: &Shop) -> Self {
        Self { processes: shop.processes(), databases: shop.databases.clone(), progress: shop.progress() }
    }

    pub(super) async fn look(&self, at: Duration) -> anyhow::Result<Sample> {
        let open = (("shop".to_owned(), Kind::Open), self.progress.open() as f64);
        let mut values = BTreeMap::from([open]);
        for (service, pid) in &self.processes {
            values.insert((service.clone(), Kind::Memory), memory::resident(*pid)?);
        }
        let mut dead = BTreeMap::new();
        for (service, database) in &self.databases {
            dead.extend(dead::look(database).await?.into_iter().map(|(table, rows)| ((service.clone(), table), rows)));
            let (hot, history, dead_rows, connections, waiting): (f64, f64, f64, f64, f64) =
                sqlx::query_as(QUERY).fetch_one(database).await?;
            let of_database = [
                (Kind::HotTables, hot / MIB),
                (Kind::History, history / MIB),
                (Kind::DeadRows, dead_rows),
                (Kind::Connections, connections),
                (Kind::Waiting, waiting),
            ];
            values.extend(of_database.map(|(kind, value)| ((service.clone(), kind), value)));
        }
        Ok(Sample { seconds: at.as_secs_f64(), values, dead })
    }
}

impl Kind {
    pub(super) fn unit(self) -> &'static str {
        match self {
            Self::Memory | Self::HotTables | Self::History => "MiB",
            Self::DeadRows => "rows",
            Self::Connections => "connections",
            Self::Waiting => "events",
            Self::Open => "orders",
        }
    }

    fn text(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::HotTables => "tables of what is in flight",
            Self::History => "tables of what has happened",
            Self::DeadRows => "dead rows",
            Self::Connections => "connections",
            Self::Waiting => "unpublished events",
            Self::Open => "orders without an end",
        }
    }

    /// The growth tolerated: a twentieth of the median, and at least the measurement's granularity. `None` for values that must
    /// grow with the tables.
    pub(super) fn allowance(self, points: &[(f64, f64)]) -> Option<f64> {
        let grain = match self {
            // Dead rows are judged by table: see `dead`.
            Self::History | Self::DeadRows => return None,
            Self::Memory => 2.0,
            Self::HotTables => 4.0,
            Self::Connections => 1.0,
            Self::Waiting | Self::Open => 50.0,
        };
        Some((slope::level(points) / 20.0).max(grain))
    }
}

/// A timeline: its name, its kind, and its points as seconds and value.
pub(super) type Line = (String, Kind, Vec<(f64, f64)>);

/// One timeline for each sampled value.
pub(super) fn lines(samples: &[Sample]) -> Vec<Line> {
    let Some(first) = samples.first() else { return Vec::new() };
    let line = |key: &(String, Kind)| {
        let points = samples.iter().filter_map(|sample| Some((sample.seconds, *sample.values.get(key)?)));
        (format!("{}, {}", key.0, key.1.text()), key.1, points.collect())
    };
    first.values.keys().map(line).collect()
}

/// For each service, the tables whose dead rows have grown by more than the autovacuum threshold.
pub(super) fn tables_with_growing_dead_rows(samples: &[Sample]) -> BTreeMap<String, Vec<String>> {
    let settled = &samples[samples.len() / 4..];
    let mut growing = BTreeMap::new();
    for key in settled.last().into_iter().flat_map(|last| last.dead.keys()) {
        let seen: Vec<(f64, Dead)> =
            settled.iter().filter_map(|sample| Some((sample.seconds, *sample.dead.get(key)?))).collect();
        let (service, table) = key;
        let tables: &mut Vec<String> = growing.entry(service.clone()).or_default();
        if dead::accumulates(&seen) {
            tables.push(table.clone());
        }
    }
    growing
}
