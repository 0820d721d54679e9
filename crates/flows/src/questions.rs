//! Decides what to ask the services about open flows.

use std::collections::{BTreeMap, BTreeSet};

use sagamesh_contracts::catalogue::ServiceEntry;
use uuid::Uuid;

use crate::inquiry::Delivery;
use crate::timeline::Timeline;

#[derive(Default)]
struct Asked<'a> {
    events: BTreeSet<Uuid>,
    keys: BTreeSet<&'a str>,
}

/// For each service that may move one of these flows: the occurrence ids and the keys to ask it about.
pub fn questions(timelines: &[Timeline], services: &[ServiceEntry]) -> BTreeMap<String, (Vec<Uuid>, Vec<String>)> {
    let mut asked: BTreeMap<&str, Asked<'_>> = BTreeMap::new();
    for timeline in timelines.iter().filter(|timeline| timeline.state.is_open()) {
        let involved = services.iter().filter(|entry| timeline.may_have_scheduled(entry));
        let mut involved: BTreeSet<&str> = involved.map(|entry| entry.service.as_str()).collect();
        for delivery in Delivery::without_outcome(timeline, services) {
            asked.entry(delivery.service).or_default().events.insert(delivery.event.occurrence_id);
            involved.insert(delivery.service);
        }
        for service in involved {
            let keys = timeline.events.iter().filter(|event| !event.is_act()).map(|event| event.key.as_str());
            asked.entry(service).or_default().keys.extend(keys);
        }
    }
    let listed = |(service, Asked { events, keys }): (&str, Asked<'_>)| {
        (service.to_owned(), (events.into_iter().collect(), keys.into_iter().map(str::to_owned).collect()))
    };
    asked.into_iter().map(listed).collect()
}
