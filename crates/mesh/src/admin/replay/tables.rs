//! Rows from outside a flow in a capture, such as prices or a balance.

mod layout;
mod plan;
mod recorded;
mod restore;
mod step;

use std::collections::{BTreeMap, HashSet};

use anyhow::ensure;
use envelope::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::json;
use sqlx::{PgConnection, PgPool};
use uuid::Uuid;

use crate::base::errors::describe;
use crate::base::recorded_tables::RecordedTables;
use layout::{Layout, Row};
use recorded::Record;
pub(crate) use restore::Restorer;
use step::RecordedStep;

/// A table with rows that a flow reads and does not create. Register it with [`Service::capture`](crate::Service::capture).
///
/// A capture holds up to 1,000 of its rows for each flow, as they are at the time of the capture. In a replay, each replaces
/// the rows with the same primary or unique key. For rows that change, add [`Table::as_found`].
///
/// ```
/// use sagamesh::{Service, Table};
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
    keys: BTreeMap<&'static str, &'static str>,
    pub(crate) personal: &'static [&'static str],
    is_recorded: bool,
}

/// The rows of one table. Field names are prefixed, so that none is mistaken for a personal field.
#[derive(Serialize, Deserialize)]
pub(super) struct CapturedRows {
    #[serde(rename = "mesh.table")]
    table: String,
    #[serde(rename = "mesh.as_of")]
    as_of: Timestamp,
    /// The rows at that time, except those that a step has recorded.
    #[serde(rename = "mesh.rows")]
    rows: Vec<Row>,
    /// Whether `rows` are known to be older than the flow.
    #[serde(rename = "mesh.unchanged", default, skip_serializing_if = "std::ops::Not::not")]
    is_unchanged: bool,
    /// Present if the table is captured as found.
    #[serde(rename = "mesh.steps", default, skip_serializing_if = "Option::is_none")]
    steps: Option<Vec<RecordedStep>>,
    /// See [`capture::state::Sections::leave_undisturbed`].
    #[serde(rename = "mesh.undisturbed", default, skip_serializing)]
    is_undisturbed: bool,
    /// Whether the flow may have found rows that are not here.
    #[serde(rename = "mesh.incomplete", default, skip_serializing_if = "std::ops::Not::not")]
    is_incomplete: bool,
    /// Why it is incomplete. An error may quote a personal value, so this is not part of the capture.
    #[serde(skip)]
    pub(super) lack: Option<String>,
}

impl Table {
    /// All rows of the table `name`, which is written as in SQL.
    #[must_use]
    pub fn new(name: &'static str) -> Self {
        Self { name, keys: BTreeMap::new(), personal: &[], is_recorded: false }
    }

    /// Only the rows whose `column` equals a `field`, at any depth, of the flow's events, of its requests to this service, or of
    /// the rows of a table that was registered earlier. With several keys, a row has to match all.
    #[must_use]
    pub fn key(mut self, column: &'static str, field: &'static str) -> Self {
        self.keys.insert(column, field);
        self
    }

    /// The columns that get pseudonyms, besides those that are named like a personal field of an event.
    #[must_use]
    pub fn personal(self, columns: &'static [&'static str]) -> Self {
        Self { personal: columns, ..self }
    }

    /// Records the rows as each delivery and each recorded request finds and leaves them, so that a capture has those instead.
    ///
    /// The key fields have to be in the handler's own event or request, or in the rows of an earlier table that is also captured
    /// as found. Other rows are still those of the time of the capture. The records expire and are erased like recorded requests.
    ///
    /// A handler whose input has those fields costs two more statements, and its [deferred](crate::Tx::defer) writes are sent at
    /// its end. A [`BatchSubscriber`](crate::BatchSubscriber) gets such events one at a time.
    #[must_use]
    pub fn as_found(self) -> Self {
        Self { is_recorded: true, ..self }
    }

    /// The values of each key column in the JSON `documents`. None if a key has no value.
    async fn key_values(
        &self,
        db: &mut PgConnection,
        layout: &Layout,
        documents: &[String],
    ) -> anyhow::Result<Option<String>> {
        for name in self.personal {
            ensure!(layout.may_hold(name), "it has no column {name}: correct its `personal`");
        }
        for name in self.keys.keys() {
            ensure!(layout.may_hold(name), "it has no column {name}");
        }
        let keys = sqlx::query_scalar!(
            r#"
            select mesh.key_values($1::text::jsonb, jsonb_agg(document::jsonb))::text as keys
            from unnest($2::text[]) as document where not mesh.has_bad_escape(document)
            "#,
            json!(self.keys).to_string(),
            documents
        );
        Ok(keys.fetch_one(db).await?)
    }

    /// Whether `keys` select rows, and all were written before the service's first transaction for these occurrences.
    async fn is_older_than(&self, db: &mut PgConnection, keys: &str, events: &[Uuid]) -> sqlx::Result<bool> {
        let select = sqlx::query_scalar!(
            r#"
            select bool_and(age(writer) > (
                select max(age(writer)) from (select xmin from mesh.inbox where event_id = any ($3)
                                              union all select xmin from mesh.request where event_id = any ($3)) as flow (writer)
            )) is true as "is_older!"
            from mesh.select_rows($1::text::regclass, $2::text::jsonb)
            "#,
            self.name,
            keys,
            events
        );
        select.fetch_one(db).await
    }
}

impl CapturedRows {
    fn empty(table: &Table, as_of: Timestamp) -> Self {
        let (rows, steps, lack, is_unchanged, is_undisturbed, is_incomplete) = Default::default();
        Self { table: table.name.to_owned(), as_of, rows, is_unchanged, steps, is_undisturbed, is_incomplete, lack }
    }

    fn note_lack(&mut self, why: &str) {
        self.is_incomplete = true;
        self.lack = Some(format!("table {}: {why}", self.table));
    }

    /// Reads the table's rows, takes its part of the `records`, and adds all rows to the `documents` that select later tables.
    async fn fill(
        &mut self,
        db: &mut PgConnection,
        table: &Table,
        (events, records): (&[Uuid], &mut [Record]),
        documents: &mut Vec<String>,
    ) -> anyhow::Result<()> {
        let layout = Layout::read(db, table.name).await?;
        if let Some(keys) = table.key_values(db, &layout, documents).await? {
            self.rows = layout.select(db, &keys).await?;
            self.is_unchanged = table.is_older_than(db, &keys, events).await?;
            if layout.has_row_security {
                self.note_lack("row security may hide rows from the capture");
            }
        }
        if records.iter().any(|record| record.has_read_late(&layout)) {
            self.note_lack("a route may have updated rows before it opened its publisher's block");
        }
        self.steps = table.is_recorded.then(|| records.iter_mut().filter_map(|it| it.take_step(&layout)).collect());
        self.drop_recorded_rows(&layout);
        let rows: Vec<Row> =
            self.steps.iter().flatten().flat_map(RecordedStep::rows).chain(&self.rows).cloned().collect();
        documents.push(layout::to_list(&rows));
        // A generated column can spell out personal ones, and a replay computes it anew.
        for row in self.steps.iter_mut().flatten().flat_map(RecordedStep::rows_mut).chain(&mut self.rows) {
            row.retain(|column, _| !layout.is_derived(column) || table.keys.contains_key(column.as_str()));
        }
        Ok(())
    }

    /// Drops the rows of the capture's time that a step has seen, or has looked for before they existed.
    fn drop_recorded_rows(&mut self, layout: &Layout) {
        let steps = self.steps.as_deref().unwrap_or_default();
        let seen: HashSet<String> = steps.iter().flat_map(RecordedStep::rows).map(|row| layout.id(row)).collect();
        self.rows.retain(|row| !seen.contains(&layout.id(row)) && !steps.iter().any(|step| step.selects(row)));
    }
}

/// The tables that are captured as found, if there are any.
pub(crate) fn to_record(tables: &[Table]) -> Option<RecordedTables> {
    let recorded: Vec<_> = tables.iter().filter(|it| it.is_recorded).map(|it| (it.name, it.keys.clone())).collect();
    (!recorded.is_empty()).then(|| RecordedTables::new(&recorded))
}

/// Reads the rows that the handlers of these occurrences found, and those that their flow refers to in the JSON `documents`.
pub(super) async fn export(
    pool: &PgPool,
    tables: &[Table],
    events: &[Uuid],
    mut documents: Vec<String>,
    as_of: Timestamp,
) -> anyhow::Result<Vec<CapturedRows>> {
    let db = &mut *pool.acquire().await?;
    let mut records = recorded::read(db, events).await?;
    let mut exported = Vec::new();
    for table in tables {
        let mut captured = CapturedRows::empty(table, as_of);
        if let Err(error) = captured.fill(db, table, (events, &mut records), &mut documents).await {
            captured.note_lack(&describe(&*error));
        }
        exported.push(captured);
    }
    Ok(exported)
}
