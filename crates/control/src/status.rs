//! The endpoint `status`, which every replica answers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The state of one process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// What `/readyz` reports, and background tasks that are failing.
    #[serde(flatten)]
    pub readiness: Report,
    /// The `open`, `idle` and `most` connections of the pool, if the service has a database.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub database_connections: Option<BTreeMap<String, u64>>,
}

/// Whether a process may receive traffic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// Whether it may.
    pub ready: bool,
    /// Every check.
    #[serde(default)]
    pub checks: Vec<CheckReport>,
}

/// One readiness check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckReport {
    /// What was checked.
    pub name: String,
    /// Whether it passes. A failing check does not always make the process unready.
    pub ok: bool,
    /// Why it fails.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
}
