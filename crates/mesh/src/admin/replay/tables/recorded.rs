//! Reads a flow's steps from `mesh.found_rows`, each with the writes of the handlers that it overlapped with.

use std::collections::{BTreeMap, HashMap};

use serde::Deserialize;
use serde_json::Value;
use sqlx::PgConnection;
use uuid::Uuid;

use super::layout::{Layout, Row, from_text};
use super::step::{RecordedStep, Writes};

/// One delivery or request of the flow.
pub(super) struct Record {
    event_id: Uuid,
    handler: String,
    at: i64,
    tables: HashMap<String, Entry>,
    rivals: Vec<Rival>,
}

#[derive(Deserialize)]
struct Entry {
    keys: Option<BTreeMap<String, Vec<Value>>>,
    #[serde(default)]
    found: Vec<Row>,
    /// Whether the transaction may have updated the rows before they were read.
    #[serde(default)]
    is_late: bool,
    #[serde(flatten)]
    writes: Writes,
}

/// A handler that had not committed when the recorded one began, and that ended before it.
#[derive(Deserialize)]
struct Rival {
    tables: HashMap<String, Writes>,
    /// Whether the recorded handler has most likely waited for it, or read the rows only after its commit.
    came_first: bool,
}

/// Lists the records of these occurrences, in order.
///
/// The moment of a handler's own read is unknown. A rival that committed meanwhile counts as having come first if it is of the same
/// flow, or if the handler then wrote nothing, as one does that finds the last item gone.
pub(super) async fn read(db: &mut PgConnection, events: &[Uuid]) -> anyhow::Result<Vec<Record>> {
    let select = sqlx::query!(
        r#"
        select own.event_id as "event_id!", own.handler as "handler!", own.tables as "tables!",
               (extract(epoch from own.recorded_at) * 1e6)::bigint as "at!", coalesce(rivals.list, '[]')::text as "rivals!"
        from mesh.found_rows own, lateral (
            select json_agg(json_build_object(
                       'tables', rival.tables::json,
                       'came_first', pg_visible_in_snapshot(rival.transaction_id, own.snapshot_end) is true
                                     and (rival.event_id = any ($1) or not own.tables::jsonb @? '$.* ? (exists(@.written) || exists(@.deleted))')
                   ) order by rival.recorded_at)
            from mesh.found_rows rival
            -- A record precedes its commit by at most the rest of its batch.
            where rival.recorded_at between own.started_at - interval '5 seconds' and own.recorded_at
              and rival.transaction_id <> own.transaction_id and not pg_visible_in_snapshot(rival.transaction_id, own.snapshot_start)
        ) as rivals (list)
        where own.event_id = any ($1) and own.started_at is not null
        order by own.recorded_at
        "#,
        events
    );
    let mut records = Vec::new();
    for row in select.fetch_all(db).await? {
        let tables = from_text(&row.tables)?;
        let rivals = from_text(&row.rivals)?;
        records.push(Record { event_id: row.event_id, handler: row.handler, at: row.at, tables, rivals });
    }
    Ok(records)
}

impl Record {
    pub(super) fn has_read_late(&self, layout: &Layout) -> bool {
        self.tables.get(layout.name).is_some_and(|entry| entry.is_late)
    }

    /// Takes its part in one table.
    pub(super) fn take_step(&mut self, layout: &Layout) -> Option<RecordedStep> {
        let Entry { keys, found, writes, .. } = self.tables.remove(layout.name)?;
        let handler = self.handler.clone();
        let concurrent = Writes::default();
        let mut step =
            RecordedStep { event_id: self.event_id, handler, at: self.at, keys, found, concurrent, own: writes };
        for rival in &self.rivals {
            for (row, exists) in rival.tables.get(layout.name).into_iter().flat_map(Writes::rows) {
                if !step.selects(row) {
                    continue;
                }
                let is_another = |other: &Row| layout.id(other) != layout.id(row);
                step.concurrent.written.retain(is_another);
                step.concurrent.deleted.retain(is_another);
                if rival.came_first {
                    step.found.retain(is_another);
                    if exists {
                        step.found.push(row.clone());
                    }
                } else if exists {
                    step.concurrent.written.push(row.clone());
                } else {
                    step.concurrent.deleted.push(row.clone());
                }
            }
        }
        Some(step)
    }
}
