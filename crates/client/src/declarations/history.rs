//! An owner's earlier contracts, and its overrides. No I/O.

use envelope::Timestamp;
use serde::{Deserialize, Serialize};

/// The number of earlier contracts, and of overrides, in a record. Helm keeps as many revisions by default.
pub(super) const KEPT: usize = 10;

/// A reference to stored contracts, which are split over as many messages as needed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parts {
    /// SHA-256 of all parts together.
    pub(crate) digest: String,
    pub(crate) count: usize,
}

/// The past of an owner's record, by the clock of the NATS server. Earlier releases ignore it, and drop it when they apply.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct History {
    /// When the current contracts were applied, if that is known.
    pub applied_at: Option<Timestamp>,
    /// The contracts before them, the latest first.
    pub earlier: Vec<Earlier>,
    /// The refusals that were overridden, the latest first.
    pub overrides: Vec<Override>,
}

/// Contracts that have been replaced.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Earlier {
    /// Where they are stored.
    pub contracts: Parts,
    /// When they were applied, if that is known.
    pub applied_at: Option<Timestamp>,
    /// When the next ones were applied.
    pub replaced_at: Timestamp,
}

/// A declaration that was applied although it was refused.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Override {
    /// The service that it declares.
    pub service: String,
    /// The hash that `--override` named.
    pub hash: String,
    /// When it was applied.
    pub at: Timestamp,
    /// The subscribers that it harmed, as `<service>/<subscriber>`.
    pub harmed: Vec<String>,
}
