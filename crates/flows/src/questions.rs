//! Decides what to ask the services about open flows.

use std::collections::{BTreeMap, BTreeSet};

use contracts::catalogue::ServiceEntry;
use uuid::Uuid;

use crate::cause::candidates;
use crate::timeline::Timeline;

/// For each service that owes these flows a step: the occurrence ids and the keys to ask it about.
pub fn questions(timelines: &[Timeline], services: &[ServiceEntry]) -> BTreeMap<String, (Vec<Uuid>, Vec<String>)> {
    let mut asked: BTreeMap<String, (BTreeSet<Uuid>, BTreeSet<String>)> = BTreeMap::new();
    for timeline in timelines {
        for step in &timeline.expected {
            let entry = services.iter().find(|entry| entry.service == step.owner);
            let (events, keys) = asked.entry(step.owner.clone()).or_default();
            events.extend(candidates(step, timeline, entry).into_iter().map(|(_, event)| event.occurrence_id));
            keys.extend(timeline.facts.iter().map(|event| event.key.clone()));
        }
    }
    let listed = |(service, (events, keys)): (String, (BTreeSet<Uuid>, BTreeSet<String>))| {
        (service, (events.into_iter().collect(), keys.into_iter().collect()))
    };
    asked.into_iter().map(listed).collect()
}
