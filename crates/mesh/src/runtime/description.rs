//! Builds the output of `<service> describe`, from which `meshctl sync` derives a project's files.

use contracts::catalogue::Action;
use contracts::description::{ServiceDescription, SubscriberDescription};
use contracts::{Flow, Publishes};

use crate::delivery::Registry;

/// A service's declarations other than its subscribers.
#[derive(Debug, Default)]
pub(crate) struct Declarations {
    /// HTTP endpoints and timers, by name.
    pub(crate) actions: Vec<(&'static str, Publishes)>,
    /// Events that were declared on their own.
    pub(crate) events: Vec<Publishes>,
    pub(crate) flows: Vec<Flow>,
    /// See [`ServiceDescription::mistakes`].
    pub(crate) mistakes: Vec<String>,
}

/// Describes a service with or without a database. The caller adds where it stores its state.
pub(crate) fn describe<Context>(
    name: &str,
    build: &str,
    registry: &Registry<Context>,
    declared: &Declarations,
) -> ServiceDescription {
    let mut service = ServiceDescription::default();
    (service.service, service.build) = (name.to_owned(), build.to_owned());
    service.flows.clone_from(&declared.flows);
    service.mistakes.clone_from(&declared.mistakes);
    for (name, publishes) in &declared.actions {
        let emits = publishes.names().unwrap_or_default();
        // One operation may be served on several routes.
        if !emits.is_empty() && service.actions.iter().all(|action| action.name != *name) {
            service.actions.push(Action { name: (*name).to_owned(), emits });
        }
    }
    for subscriber in registry.iter() {
        let (event_type, publishes) = (subscriber.event_type(), subscriber.publishes());
        let mut described = SubscriberDescription::default();
        (described.name, described.hears) = (subscriber.name().to_owned(), event_type.to_string());
        described.lifts =
            subscriber.reads().iter().map(|read| read.major).filter(|major| *major != event_type.major).collect();
        (described.publishes, described.at_most_per_key) = (publishes.names(), publishes.limit_per_key());
        described.reads = subscriber.body_schema();
        service.subscribers.push(described);
    }
    let publishers = declared.actions.iter().map(|(_, publishes)| *publishes);
    let publishers = publishers.chain(registry.iter().map(|subscriber| subscriber.publishes()));
    for event in publishers.chain(declared.events.iter().copied()).flat_map(|publishes| publishes.events()) {
        if !service.events.contains(&event) {
            service.events.push(event);
        }
    }
    service
}
