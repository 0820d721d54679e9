//! Finds the subscribers that keep a service or an event from being retired.

use std::collections::BTreeSet;

use cli_base::clock;
use client::broker::Broker;
use protocol::nats::DeclaredSubscriber;

use super::old_replicas::{Presence, Replicas};
use super::registry::Registry;
use super::service::Service;

impl Registry {
    /// Describes the subscribers, declared or still running, that `depends` selects by their service and their subscription.
    pub async fn dependants(
        &self,
        broker: &Broker,
        depends: impl Fn(&str, &DeclaredSubscriber) -> bool,
    ) -> anyhow::Result<BTreeSet<String>> {
        let of = |service: &Service| -> BTreeSet<String> {
            let selected = service.subscribers.iter().filter(|(_, subscriber)| depends(&service.name, subscriber));
            selected.map(|(name, subscriber)| format!("{}/{name} reads {}", service.name, subscriber.event)).collect()
        };
        let declared: BTreeSet<String> = self.current.values().flat_map(of).collect();
        let mut earlier = Vec::from_iter(self.superseded(&self.current));
        earlier.retain(|version| !of(&version.service).is_subset(&declared));
        if !earlier.is_empty() {
            let replicas = Replicas::listen(broker).await?;
            earlier.retain(|version| replicas.presence(version, self, clock::now()) >= Presence::Assumed);
        }
        let running = earlier.iter().flat_map(|version| &of(&version.service) - &declared);
        Ok(running.map(|line| format!("{line} on replicas of an earlier build")).chain(declared.clone()).collect())
    }

    /// Whether the subscribers of a service are declared, in its catalogue entry or in its consumer.
    pub fn knows_subscribers(&self, service: &str) -> bool {
        self.current.get(service).is_some_and(|it| !it.is_only_consumer || !it.subscribers.is_empty())
    }

    /// The major versions of an event that a deployed service declares.
    pub fn majors(&self, event: &str) -> BTreeSet<u16> {
        self.current.values().filter_map(|service| service.events.get(event)).flatten().copied().collect()
    }
}
