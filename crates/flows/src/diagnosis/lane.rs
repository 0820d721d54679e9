//! Finds the retry that holds back a key's lane.

use std::collections::HashMap;

use protocol::explain::Blocker;
use sagamesh_contracts::catalogue::ServiceEntry;
use uuid::Uuid;

use crate::evidence::Evidence;
use crate::timeline::{Timeline, TimelineEvent};

/// The retry of an earlier event of the flow, behind which an event for `subscriber` waits in its key's lane. No table has such
/// a wait, but the heartbeats have the retry.
pub(super) fn retry_ahead(
    timeline: &Timeline,
    service: &ServiceEntry,
    subscriber: &str,
    evidence: &Evidence,
) -> Option<Blocker> {
    let retries =
        evidence.handlers.iter().flat_map(|it| it.retrying.iter().map(|retry| (retry.event_id, &it.subscriber)));
    let retries: HashMap<Uuid, &String> = retries.collect();
    let is_consumed = |event: &TimelineEvent| {
        service.reactions.iter().any(|it| it.subscriber == subscriber && it.on == event.qualified_name())
    };
    timeline.events.iter().find_map(|first| {
        let retrying = retries.get(&first.occurrence_id)?;
        let waits =
            |it: &TimelineEvent| it.key == first.key && it.stream_sequence > first.stream_sequence && is_consumed(it);
        timeline.events.iter().any(waits).then(|| Blocker {
            id: None,
            subscriber: (*retrying).clone(),
            event_id: first.occurrence_id,
            event_type: first.event_type.clone(),
            flow_id: Some(timeline.flow_id),
            why: Blocker::RETRYING.to_owned(),
        })
    })
}
