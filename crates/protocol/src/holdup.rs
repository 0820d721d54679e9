//! Asks the endpoint `explain` what a new event of a key would wait for, before an operator publishes one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::explain::Blocker;

/// Asks for [`Holdups`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HoldupsRequest {
    /// The key of the new event.
    pub next_of_key: String,
    /// The subscribers that would get it.
    pub subscribers: Vec<String>,
    /// The types of the key's latest events, by occurrence id. A retry that is not parked is stored without its key,
    /// so it is found only among these.
    pub earlier: BTreeMap<Uuid, String>,
}

/// The reply. A subscriber that is in neither list would get the event at once.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Holdups {
    /// By subscriber, the delivery that it would wait for.
    pub behind: BTreeMap<String, Blocker>,
    /// The subscribers that are paused.
    pub paused: Vec<String>,
}
