//! Decides what to ask the services about open flows.

use std::collections::{BTreeMap, BTreeSet};

use contracts::catalogue::ServiceEntry;
use uuid::Uuid;

use crate::inquiry::Inquiry;
use crate::timeline::Timeline;

/// For each service that owes these flows a step, or has a delivery that leads to one: the occurrence ids and the keys to ask it about.
pub fn questions(timelines: &[Timeline], services: &[ServiceEntry]) -> BTreeMap<String, (Vec<Uuid>, Vec<String>)> {
    let mut asked: BTreeMap<String, (BTreeSet<Uuid>, BTreeSet<String>)> = BTreeMap::new();
    for inquiry in timelines.iter().flat_map(|timeline| Inquiry::all(timeline, services)) {
        for leads in inquiry.open.iter().chain([&inquiry.common]) {
            let (_, keys) = asked.entry(inquiry.step.owner.clone()).or_default();
            keys.extend(leads.keys.iter().map(|key| (*key).to_owned()));
            for candidate in leads.direct.iter().chain(&leads.indirect) {
                asked.entry(candidate.service.to_owned()).or_default().0.insert(candidate.event.occurrence_id);
            }
        }
    }
    let listed = |(service, (events, keys)): (String, (BTreeSet<Uuid>, BTreeSet<String>))| {
        (service, (events.into_iter().collect(), keys.into_iter().collect()))
    };
    asked.into_iter().map(listed).collect()
}
