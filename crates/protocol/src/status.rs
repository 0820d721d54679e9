//! The endpoint `status`, which every replica answers.

use std::collections::BTreeMap;
use std::fmt;

use envelope::Timestamp;
use serde::{Deserialize, Serialize};

use crate::gap::Gap;

/// Asks for a [`StatusReply`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct StatusRequest {}

/// The state of one process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusReply {
    /// The report of `/readyz`, and background tasks that are failing.
    #[serde(flatten)]
    pub readiness: Report,
    /// The `open`, `idle` and `most` connections of the pool, if the service has a database. Once they are counted, it also has
    /// `server_open` and `server_most` for the whole server, `server_started` in microseconds, and `has_pooler` as 0 or 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub database_connections: Option<BTreeMap<String, u64>>,
    /// Absent unless the process is the sidecar of a program.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub versions: Option<Versions>,
    /// Present while the process delivers nothing, because it may have missed events.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gap: Option<Gap>,
    /// Present while work waits for the pool on which handlers run. It says who holds the connections.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub full_pool: Option<String>,
}

/// The versions of a sidecar and of its program's library.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Versions {
    /// The sidecar's own version.
    pub sidecar: String,
    /// The library's version, according to the program's latest answer to a health check.
    pub library: LibraryVersion,
}

/// The version of a program's library, as far as its sidecar knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LibraryVersion {
    /// The program is not built on a library.
    NoLibrary,
    /// The program has not answered yet.
    NoAnswer,
    /// The program answers without a version, as a library of another maker may.
    Unreported,
    /// The library has reported this version.
    Reported(String),
}

/// Whether a process may receive traffic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// Whether the process is ready.
    pub ready: bool,
    /// Every check.
    #[serde(default)]
    pub checks: Vec<CheckReport>,
}

/// One readiness check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckReport {
    /// The name of the check.
    pub name: String,
    /// Whether it passes. A failing check does not always make the process unready.
    pub ok: bool,
    /// Why it fails.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
}

/// A database that has lost committed transactions. It is reported until an hour after its recovery, and while any key is held.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollback {
    /// The database has all that was committed before this.
    pub lost_since: Timestamp,
    /// Events of the service that the stream holds and the database had lost.
    pub lost_events: u64,
    /// Deliveries that the database had no record of.
    pub lost_deliveries: u64,
    /// When all of them were redone or held; null until then.
    pub recovered_at: Option<Timestamp>,
    /// Dead letters with the reason `diverged`.
    pub held: u64,
}

impl fmt::Display for Rollback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { lost_since, lost_events, lost_deliveries, .. } = self;
        write!(
            f,
            "the database went back in time to after {lost_since}, and lost {lost_events} events and {lost_deliveries} deliveries; "
        )?;
        match (self.recovered_at, self.held) {
            (None, _) => write!(f, "they are being redone"),
            (Some(_), 0) => write!(f, "they were redone, but changes that published no event are lost"),
            (Some(_), held) => write!(f, "{held} wait for a person: `meshctl dead list --reason diverged`"),
        }
    }
}
