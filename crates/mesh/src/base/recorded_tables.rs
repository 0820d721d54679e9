//! The tables whose rows are recorded as handlers find them. The SQL functions `mesh.find_rows` and `mesh.store_rows` do the work.

use std::collections::BTreeMap;

use serde_json::{Value, json};

/// The tables that a service captures with [`Table::as_found`](crate::Table::as_found).
#[derive(Debug)]
pub(crate) struct RecordedTables {
    /// The first argument of `mesh.find_rows`.
    pub(crate) json: String,
    /// The key fields of each table, in quotes.
    fields: Vec<Vec<String>>,
}

impl RecordedTables {
    /// Takes each table's name, and the field of each of its key columns.
    pub(crate) fn new(tables: &[(&str, BTreeMap<&str, &str>)]) -> Self {
        let json: Value = tables.iter().map(|(name, keys)| json!({ "name": name, "keys": keys })).collect();
        let fields = tables.iter().map(|(_, keys)| keys.values().map(|field| json!(field).to_string()).collect());
        Self { json: json.to_string(), fields: fields.collect() }
    }

    /// Whether a JSON text has all key fields of some table. Any other handler is spared the statements.
    pub(crate) fn may_be_selected_by(&self, json: &str) -> bool {
        self.fields.iter().any(|fields| fields.iter().all(|field| json.contains(field)))
    }
}
