//! The rows that one delivery or request found in one table, as a capture holds them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use super::layout::{Row, to_text};

/// Field names are prefixed, so that none is mistaken for a personal field.
#[derive(Serialize, Deserialize)]
pub(super) struct RecordedStep {
    #[serde(rename = "mesh.event")]
    pub(super) event_id: Uuid,
    #[serde(rename = "mesh.handler")]
    pub(super) handler: String,
    /// The end of the handler, in microseconds by the database's clock.
    #[serde(rename = "mesh.at")]
    pub(super) at: i64,
    /// The values of each key column. None if the handler's input had none, so that only its new rows are known.
    #[serde(rename = "mesh.keys", default, skip_serializing_if = "Option::is_none")]
    pub(super) keys: Option<BTreeMap<String, Vec<Value>>>,
    #[serde(rename = "mesh.found")]
    pub(super) found: Vec<Row>,
    /// The writes of other handlers that ran at the same time, and ended first.
    #[serde(rename = "mesh.concurrent", default, skip_serializing_if = "Writes::is_empty")]
    pub(super) concurrent: Writes,
    #[serde(flatten)]
    pub(super) own: Writes,
}

/// The aliases are the names in `mesh.found_rows`.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Writes {
    #[serde(rename = "mesh.written", alias = "written", default, skip_serializing_if = "Vec::is_empty")]
    pub(super) written: Vec<Row>,
    #[serde(rename = "mesh.deleted", alias = "deleted", default, skip_serializing_if = "Vec::is_empty")]
    pub(super) deleted: Vec<Row>,
}

impl Writes {
    pub(super) fn is_empty(&self) -> bool {
        self.written.is_empty() && self.deleted.is_empty()
    }

    /// Each row, and whether it exists afterwards.
    pub(super) fn rows(&self) -> impl Iterator<Item = (&Row, bool)> {
        self.written.iter().map(|row| (row, true)).chain(self.deleted.iter().map(|row| (row, false)))
    }
}

impl RecordedStep {
    /// Whether the step would have found this row, had it existed.
    pub(super) fn selects(&self, row: &Row) -> bool {
        let has = |column: &String, value: &Value| row.get(column).is_some_and(|own| spelled(own) == spelled(value));
        let Some(keys) = &self.keys else { return false };
        keys.iter().all(|(column, values)| values.iter().any(|value| has(column, value)))
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = &Row> {
        self.found.iter().chain(&self.concurrent.written).chain(&self.own.written)
    }

    /// Includes the deleted rows.
    pub(super) fn rows_mut(&mut self) -> impl Iterator<Item = &mut Row> {
        let Self { found, concurrent, own, .. } = self;
        [found, &mut concurrent.written, &mut concurrent.deleted, &mut own.written, &mut own.deleted]
            .into_iter()
            .flatten()
    }
}

/// A key's text. A path spells a number as a string, and an event may spell a UUID in upper case.
fn spelled(value: &Value) -> String {
    match value {
        Value::String(text) => Uuid::parse_str(text).map_or_else(|_| text.clone(), |id| id.to_string()),
        other => to_text(other),
    }
}
