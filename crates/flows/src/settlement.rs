//! Tells whether a subscriber may still publish an answer to an event of a finished flow.

use std::collections::BTreeMap;

use sagamesh_contracts::catalogue::ServiceEntry;

use crate::heartbeat::Heartbeat;
use crate::timeline::Timeline;

/// The last delivery of a flow to each subscriber that can publish.
#[derive(Debug)]
pub struct LastDeliveries<'a>(Vec<Delivery<'a>>);

#[derive(Debug)]
struct Delivery<'a> {
    service: &'a str,
    subscriber: &'a str,
    stream_sequence: u64,
}

impl<'a> LastDeliveries<'a> {
    /// Finds them by the catalogue.
    pub fn of(flow: &Timeline, services: &'a [ServiceEntry]) -> Self {
        let mut deliveries = Vec::new();
        for entry in services {
            for reaction in entry.reactions.iter().filter(|reaction| !reaction.emits.is_empty()) {
                let last = flow.events.iter().rfind(|event| event.qualified_name() == reaction.on);
                deliveries.extend(last.map(|event| Delivery {
                    service: &entry.service,
                    subscriber: &reaction.subscriber,
                    stream_sequence: event.first_sequence(),
                }));
            }
        }
        Self(deliveries)
    }

    /// Whether the watermarks in these heartbeats, by service, have passed all of them.
    pub fn are_settled(&self, heartbeats: &BTreeMap<String, Vec<Heartbeat>>) -> bool {
        self.0.iter().all(|delivery| {
            let mut handlers = heartbeats.get(delivery.service).into_iter().flatten().flat_map(|it| &it.handlers);
            handlers.any(|it| it.subscriber == delivery.subscriber && it.watermark >= Some(delivery.stream_sequence))
        })
    }
}
