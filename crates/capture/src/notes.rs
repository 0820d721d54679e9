//! The notes that `meshctl` keeps with a flow: which builds failed on it, and what earlier replays have found.

use std::collections::BTreeSet;
use std::ops::Not;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::Flow;

/// The notes stand among a flow's states, under a name that no service can have. So every release can read the file.
pub(crate) const OWNER: &str = "meshctl notes";

/// The notes of one flow. Field names are prefixed, so that none is mistaken for a personal field. None may be that of
/// a [section](crate::state::Sections).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Notes {
    /// Whether the flow was captured for its own sake, and not as a sample of traffic.
    #[serde(rename = "mesh.incident", skip_serializing_if = "Not::not")]
    pub is_incident: bool,
    /// The deliveries that have failed, also those that were redriven since.
    #[serde(rename = "mesh.failed", skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<FailedDelivery>,
    /// The services with which a replay has given the expected result, each with the files that filled its database.
    #[serde(rename = "mesh.reproduced", skip_serializing_if = "BTreeSet::is_empty")]
    pub reproduced: BTreeSet<String>,
    /// The fields in which two runs of one build differ, as `<event type> <path>`. Their values are not compared, or
    /// only the order of a list is not.
    #[serde(rename = "mesh.varying", skip_serializing_if = "BTreeSet::is_empty")]
    pub varying: BTreeSet<String>,
    /// The rows of a dump that a file which stands alone has needed, each as its table and a digest of its key. The next such file
    /// keeps them, so that it still shows a failure after its fix.
    #[serde(rename = "mesh.needed_rows", skip_serializing_if = "BTreeSet::is_empty")]
    pub needed_rows: BTreeSet<String>,
    /// The real values that such a file has needed.
    #[serde(rename = "mesh.needed_values", skip_serializing_if = "BTreeSet::is_empty")]
    pub needed_values: BTreeSet<String>,
}

/// A delivery that has become a dead letter.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FailedDelivery {
    /// The occurrence id of the event.
    #[serde(rename = "mesh.event")]
    pub event: Uuid,
    /// The service.
    #[serde(rename = "mesh.service")]
    pub service: String,
    /// Its subscriber.
    #[serde(rename = "mesh.subscriber")]
    pub subscriber: String,
    /// The build that failed. None if an earlier release has redriven the dead letter.
    #[serde(rename = "mesh.build", default, skip_serializing_if = "Option::is_none")]
    pub build: Option<String>,
    /// The error, if the dead letter was redriven. Until then, the flow's deliveries have it.
    #[serde(rename = "mesh.error", default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl Flow {
    /// Its notes. A file's reader has refused those that cannot be read.
    pub fn notes(&self) -> Notes {
        self.states.get(OWNER).and_then(|notes| Notes::deserialize(notes).ok()).unwrap_or_default()
    }

    /// Replaces its notes.
    pub fn set_notes(&mut self, notes: &Notes) {
        self.states.remove(OWNER);
        let written = serde_json::to_value(notes).ok().filter(|_| *notes != Notes::default());
        self.states.extend(written.map(|notes| (OWNER.to_owned(), notes)));
    }

    /// Whether a delivery has failed, even if a redrive has settled it since.
    pub fn has_failed(&self) -> bool {
        self.deliveries.iter().any(|delivery| delivery.ending.is_failure()) || !self.notes().failures.is_empty()
    }
}
