//! Builds the output of `<service> describe`, from which `meshctl sync` derives a project's files.

use sagamesh_contracts::catalogue::Action;
use sagamesh_contracts::description::{ServiceDescription, StateDescription, SubscriberDescription};
use sagamesh_contracts::{Flow, Offer, Publishes, Roles};

use crate::delivery::Registry;

/// A service's declarations other than its subscribers.
#[derive(Debug, Default)]
pub(crate) struct Declarations {
    /// HTTP endpoints and timers, by name.
    pub(crate) actions: Vec<(&'static str, Publishes)>,
    /// The routes of actions, such as `POST /pay`, by the action's name.
    pub(crate) routes: Vec<(&'static str, String)>,
    /// Events that were declared on their own.
    pub(crate) events: Vec<Publishes>,
    pub(crate) flows: Vec<Flow>,
    pub(crate) states: Vec<StateDescription>,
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
    service.service = name.to_owned();
    service.build = build.to_owned();
    service.flows.clone_from(&declared.flows);
    service.states.clone_from(&declared.states);
    service.mistakes.clone_from(&declared.mistakes);
    for (name, publishes) in &declared.actions {
        let emits = publishes.names().unwrap_or_default();
        // One operation may be served on several routes.
        if !emits.is_empty() && service.actions.iter().all(|action| action.name != *name) {
            service.actions.push(Action { name: (*name).to_owned(), emits });
        }
    }
    for subscriber in registry.iter() {
        let event_type = subscriber.event_type();
        let publishes = subscriber.publishes();
        let mut described = SubscriberDescription::default();
        described.name = subscriber.name().to_owned();
        described.consumes = event_type.to_string();
        described.lifts =
            subscriber.reads().iter().map(|read| read.major).filter(|major| *major != event_type.major).collect();
        described.publishes = publishes.names();
        described.at_most_per_key = publishes.limit_per_key();
        described.reads = subscriber.body_schema();
        service.subscribers.push(described);
    }
    for event in lists(registry, declared).iter().flat_map(Publishes::events) {
        if !service.events.contains(&event) {
            service.events.push(event);
        }
    }
    add_roles(&mut service, registry, declared);
    service
}

/// The events that an operator may publish, each once.
pub(crate) fn offers<Context>(registry: &Registry<Context>, declared: &Declarations) -> Vec<Offer> {
    let mut offers: Vec<Offer> = lists(registry, declared).iter().flat_map(Publishes::offers).collect();
    offers.sort_by(|a, b| a.event_type.cmp(&b.event_type));
    offers.dedup_by(|a, b| a.event_type == b.event_type);
    offers
}

/// Every list of events that the service has declared.
fn lists<Context>(registry: &Registry<Context>, declared: &Declarations) -> Vec<Publishes> {
    let of_actions = declared.actions.iter().map(|(_, publishes)| *publishes);
    let of_subscribers = registry.iter().map(|subscriber| subscriber.publishes());
    of_actions.chain(of_subscribers).chain(declared.events.iter().copied()).collect()
}

fn add_roles<Context>(service: &mut ServiceDescription, registry: &Registry<Context>, declared: &Declarations) {
    for list in lists(registry, declared) {
        service.roles.merge(list.roles());
    }
    // Of an operation's several routes, the first is kept.
    for (action, route) in declared.routes.iter().rev() {
        if service.actions.iter().any(|publishing| publishing.name == *action) {
            service.roles.set_route(&service.service, action, route);
        } else if declared.actions.iter().all(|(name, _)| name != action) {
            let problem = format!("{} has no operation or publisher `{action}`", service.service);
            service.mistakes.push(format!("{problem}: correct the name in its `route_of`"));
        }
    }
    if !service.roles.offered.is_empty() {
        let emits = service.roles.offered.iter().cloned().collect();
        service.actions.push(Action { name: Roles::OPERATOR.to_owned(), emits });
    }
}
