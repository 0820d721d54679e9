//! Positions in the stream up to which a database is known to have everything.

use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::serde::rfc3339;

use super::stream::Look;
use crate::delivery::Registry;

/// Stored as JSON in `mesh.history`, so later builds must be able to read it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    #[serde(with = "rfc3339")]
    pub(super) stream_created: OffsetDateTime,
    /// The database knows the service's own events up to here.
    pub(super) last_sequence: u64,
    /// When that was stored, which finds the position in another stream.
    #[serde(with = "rfc3339")]
    pub(super) last_stored_at: OffsetDateTime,
    /// None without a consumer.
    #[serde(with = "rfc3339::option")]
    pub(super) consumer_created: Option<OffsetDateTime>,
    /// Every delivery up to here is in the inbox.
    pub(super) acknowledged: u64,
    /// A subscriber that came later has missed nothing by lacking an earlier event.
    pub(super) subscribers: Vec<String>,
}

impl Checkpoint {
    pub(super) fn of(look: &Look, registry: &Registry) -> Self {
        Self {
            stream_created: look.created,
            last_sequence: look.last_sequence,
            last_stored_at: look.last_stored_at,
            consumer_created: look.consumer.map(|consumer| consumer.created),
            acknowledged: look.consumer.map_or(look.last_sequence, |consumer| consumer.acknowledged),
            subscribers: registry.iter().map(|subscriber| subscriber.name().to_owned()).collect(),
        }
    }
}
