//! Gives a trial's mesh a past, and measures the upkeep of that.

mod fill;
mod upkeep;

use serde::{Deserialize, Serialize};

pub(super) use fill::fill;
pub(super) use upkeep::Upkeep;

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Age {
    pub(super) days: u32,
    pub(super) events_in_stream: u32,
}
