//! The rows that the steps of a flow have written in a sandbox. Later replays expect them.

use std::collections::{BTreeMap, BTreeSet};

use envelope::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use uuid::Uuid;

use crate::Flow;

/// The writes stand among a flow's states, under a name that no service can have. So every release can read the file.
pub(crate) const OWNER: &str = "meshctl writes";

/// The value of a nullable column that holds JSON's null, as JSON. A plain null is SQL's.
pub const JSON_NULL: &str = r#"{"mesh.json": null}"#;

/// The name and the type of each column of a table, in their order.
pub type Columns = Vec<(String, String)>;

/// The writes of several services. Other rows can lead to other writes, so the key is the service's name and what filled its
/// database, as in [`Notes::reproduced`](crate::Notes::reproduced).
pub type WritesByStart = BTreeMap<String, Writes>;

/// The rows that one service has written in one flow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Writes {
    /// When the flow ran.
    #[serde(rename = "mesh.at")]
    pub at: Timestamp,
    /// In the order of the steps.
    #[serde(rename = "mesh.rows")]
    pub rows: Vec<WrittenRow>,
    /// The tables that have such a row.
    #[serde(rename = "mesh.of_tables", default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tables: BTreeMap<String, WrittenTable>,
}

/// How the rows of one table are compared.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct WrittenTable {
    /// They show which columns a later migration has added or renamed.
    #[serde(rename = "mesh.columns")]
    pub columns: Columns,
    /// The columns, and the paths within them, whose values differ from run to run.
    #[serde(rename = "mesh.varying", skip_serializing_if = "BTreeSet::is_empty")]
    pub varying: BTreeSet<String>,
    /// The lists that are compared without their order.
    #[serde(rename = "mesh.unordered", skip_serializing_if = "BTreeSet::is_empty")]
    pub unordered: BTreeSet<String>,
}

/// The net effect of one step on one row. Long numbers are wrapped, as in [`state`](crate::state).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WrittenRow {
    /// The occurrence that the step got or published.
    #[serde(rename = "mesh.event")]
    pub event: Uuid,
    /// The step's subscriber, operation or timer.
    #[serde(rename = "mesh.handler")]
    pub handler: String,
    /// The table, as SQL writes it.
    #[serde(rename = "mesh.table")]
    pub table: String,
    /// The kind of write.
    #[serde(rename = "mesh.was")]
    pub was: Effect,
    /// The columns that say which row was changed or deleted.
    #[serde(rename = "mesh.key", default, skip_serializing_if = "Map::is_empty")]
    pub key: Map<String, Value>,
    /// All columns of an inserted row, and the new values of a changed one.
    #[serde(rename = "mesh.values", default, skip_serializing_if = "Map::is_empty")]
    pub values: Map<String, Value>,
    /// The values that a change has replaced. They may be those of a dump, so no file gets them.
    #[serde(skip)]
    pub former: Map<String, Value>,
}

/// The kind of a step's write to a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Effect {
    /// It did not exist before the step.
    Inserted,
    /// It has other values after the step.
    Changed,
    /// It does not exist after the step.
    Deleted,
}

impl Flow {
    /// The writes that it expects. A file's reader has refused those that cannot be read.
    pub fn writes(&self) -> WritesByStart {
        self.states.get(OWNER).and_then(|writes| WritesByStart::deserialize(writes).ok()).unwrap_or_default()
    }

    /// Replaces the writes that it expects.
    pub fn set_writes(&mut self, writes: &WritesByStart) {
        self.states.remove(OWNER);
        if let Some(written) = serde_json::to_value(writes).ok().filter(|_| !writes.is_empty()) {
            self.states.insert(OWNER.to_owned(), written);
        }
    }
}
