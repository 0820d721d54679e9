//! Decides where each service begins the replay of a flow whose first events have left the stream. No I/O.
//!
//! The observer still has those events, but the requests and rows that were recorded with them have expired. So a service that
//! exports state begins with its state after them. Any other service handles them again, and thereby writes its rows.

use std::collections::HashSet;

use capture::protocol::Part;
use capture::state::Sections;
use capture::{Ending, StoredEvent};
use serde_json::json;
use uuid::Uuid;

/// The number of a flow's first events that are past. A failed delivery and what follows it are always replayed, and so is a flow
/// without any newer event.
pub(super) fn length<'a>(events: &[StoredEvent], first_in_stream: u64, parts: impl Iterator<Item = &'a Part>) -> usize {
    let deliveries = parts.flat_map(|part| &part.deliveries).map(|(delivery, _)| delivery);
    let failed: HashSet<Uuid> = deliveries.filter(|it| it.ending.is_failure()).map(|it| it.event).collect();
    events.iter().position(|it| it.sequence() >= first_in_stream || failed.contains(&it.occurrence())).unwrap_or(0)
}

/// Adapts a service's part in the `whole` flow, given its part in the events after the `past` ones.
pub(super) fn set_apart(whole: &mut Part, past: &[StoredEvent], recent: Part) {
    let past: Vec<Uuid> = past.iter().map(StoredEvent::occurrence).collect();
    // An inbox that has forgotten a delivery reports it as pending.
    whole.deliveries.retain(|(it, _)| it.ending != Ending::Pending || !past.contains(&it.event));
    let mut sections = Sections::of(whole.state.take());
    let recent = Sections::of(recent.state);
    if [&sections.tables, &sections.calls, &sections.sagas].iter().any(|it| !it.is_empty()) {
        sections.sagas = recent.sagas;
        sections.past = past.iter().map(|id| json!(id)).collect();
    }
    whole.state = sections.into_state();
}
