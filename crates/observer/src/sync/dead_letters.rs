//! Gives the cause `dead_letter` to flows that are not open and have one. Their events alone make them look finished.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use uuid::Uuid;

use crate::state::Observer;
use crate::store::Explanation;

const LIST_TIMEOUT: Duration = Duration::from_secs(2);
/// The flows that one transaction marks, so that it does not hold up the stream for long.
const MARKED_AT_ONCE: usize = 500;

pub(super) async fn mark_flows(observer: &Observer) -> anyhow::Result<()> {
    let marked = observer.store.closed_with_dead_letters().await?;
    let mut dead = HashMap::<Uuid, String>::new();
    let mut listed = HashSet::new();
    for (service, beats) in observer.heartbeats.by_service() {
        let has_some = beats.iter().flat_map(|beat| &beat.details.handlers).any(|it| it.dead + it.parked > 0);
        if has_some || marked.iter().any(|flow| flow.category.service.as_ref() == Some(&service)) {
            let (letters, is_complete) = observer.dead_letters_of(&service, None, LIST_TIMEOUT).await;
            // A service that has not answered keeps its last count.
            if is_complete || !letters.is_empty() {
                observer.heartbeats.set_dead_letters(&service, &letters);
            }
            let moved = observer.store.moved(&Vec::from_iter(letters.iter().map(|letter| letter.event_id))).await?;
            let flows = letters.iter().filter_map(|letter| moved.flow_of(letter.event_id, letter.flow_id));
            dead.extend(flows.map(|flow_id| (flow_id, service.clone())));
            if is_complete {
                listed.insert(service);
            }
        }
    }
    // A mark stays until its service has listed all its dead letters without it.
    let repaired = marked.iter().filter(|flow| {
        !dead.contains_key(&flow.flow_id) && flow.category.service.as_ref().is_some_and(|it| listed.contains(it))
    });
    let with_letters = observer.store.flows(&Vec::from_iter(dead.keys().copied())).await?;
    let outdated = with_letters
        .iter()
        .filter(|flow| !flow.category.is_open && flow.category.service.as_ref() != dead.get(&flow.flow_id));
    let mut explanations = HashMap::new();
    for flow in repaired.chain(outdated).take(MARKED_AT_ONCE) {
        explanations.insert(flow.flow_id, Explanation::of_closed(flow, dead.get(&flow.flow_id).cloned()));
    }
    if !explanations.is_empty() {
        let mut writer = observer.store.write().await?;
        let flows = Vec::from_iter(explanations.keys().copied());
        writer.derive(&observer.model().kinds, &flows, explanations).await?;
        observer.announce(writer.commit().await?);
    }
    Ok(())
}
