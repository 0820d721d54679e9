//! The steps that a captured flow consists of, for each service in the order in which it took them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use uuid::Uuid;

use super::Services;
use crate::order::publishing_turn;
use crate::protocol::Description;
use crate::state::is_past;
use crate::{Flow, StoredEvent};

/// One transaction of one service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PlannedStep {
    pub(super) action: Action,
    pub(super) service: String,
    /// The subscriber, operation or timer.
    pub(super) name: String,
    /// The occurrence that is delivered or published.
    pub(super) event: Uuid,
    /// The types that the subscriber reads.
    pub(super) reads: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    /// Publish a captured event as it is.
    Inject,
    /// Have a service redo its request or timer.
    Redo,
    Deliver,
    /// Deliver a second time.
    Repeat,
}

impl PlannedStep {
    /// The event that the step is about: a captured one to publish, a replayed one to deliver.
    pub(super) fn event_in<'a>(&self, captured: &'a Flow, replayed: &'a Flow) -> Option<&'a StoredEvent> {
        let is_it = |event: &&StoredEvent| event.occurrence() == self.event;
        match self.action {
            Action::Inject | Action::Redo => captured.events.iter().find(is_it),
            Action::Deliver | Action::Repeat => replayed
                .events
                .iter()
                .filter(is_it)
                .find(|it| self.reads.contains(&it.metadata().event_type.to_string())),
        }
    }
}

/// A step for each subscriber in the sandbox that reads this event, unless its service begins with a later state.
pub(super) fn deliveries(flow: &Flow, event: &StoredEvent, services: &Services) -> Vec<PlannedStep> {
    let event_type = event.metadata().event_type.to_string();
    let mut steps = Vec::new();
    for (service, description) in services {
        if is_past(flow.states.get(service), event.occurrence()) {
            continue;
        }
        let subscribers = description.iter().flat_map(|description| &description.subscribers);
        for (name, reads) in subscribers.filter(|(_, reads)| reads.contains(&event_type)) {
            let service = service.clone();
            let name = name.clone();
            let reads = reads.clone();
            steps.push(PlannedStep { action: Action::Deliver, service, name, event: event.occurrence(), reads });
        }
    }
    steps
}

/// The steps of each service.
pub(super) fn queues(flow: &Flow, services: &Services, actions: &BTreeSet<String>) -> Vec<VecDeque<PlannedStep>> {
    let mut queues: BTreeMap<String, Vec<PlannedStep>> = BTreeMap::new();
    for event in &flow.events {
        let begins_transaction = transaction_of(flow, event).next() == Some(event);
        let own = publisher(flow, event, services, actions).filter(|_| begins_transaction).map(|action| {
            let service = event.service().to_owned();
            let name = event.emitter().to_owned();
            PlannedStep { action, service, name, event: event.occurrence(), reads: Vec::new() }
        });
        for step in own.into_iter().chain(deliveries(flow, event, services)) {
            let queue = queues.entry(step.service.clone()).or_default();
            // Dual-published versions are one delivery.
            if !queue.contains(&step) {
                queue.push(step);
            }
        }
    }
    queues.into_values().map(|steps| in_captured_order(flow, steps)).collect()
}

/// The transactions of a flow that no step in the sandbox leads to: requests, timer ticks, and those of other services. Each is
/// given by its events. `actions` is as in [`Options`](super::Options).
pub fn inputs(flow: &Flow, services: &Services, actions: &BTreeSet<String>) -> Vec<Vec<StoredEvent>> {
    let is_input = |event: &&StoredEvent| match publisher(flow, event, services, actions) {
        // An earlier step schedules the event, unless the flow begins with it.
        Some(Action::Redo) if event.is_scheduled() => flow.events.first() == Some(event),
        action => action.is_some() && transaction_of(flow, event).next() == Some(event),
    };
    flow.events.iter().filter(is_input).map(|event| transaction_of(flow, event).cloned().collect()).collect()
}

/// The action that produces an event in a replay; none for one that a subscriber in the sandbox has to publish.
fn publisher(flow: &Flow, event: &StoredEvent, services: &Services, actions: &BTreeSet<String>) -> Option<Action> {
    let Some(description) = services.get(event.service()) else { return Some(Action::Inject) };
    // The service does not repeat its past, and so not what that has caused or scheduled.
    let state = flow.states.get(event.service());
    if [Some(event), flow.cause_of(event)].into_iter().flatten().any(|it| is_past(state, it.occurrence())) {
        return Some(Action::Inject);
    }
    if event.is_act_record() && description.is_some() {
        // An act changes what the runtime stores, so it needs no state of the service's own.
        return Some(Action::Redo);
    }
    if event.is_scheduled() && description.is_some() {
        // Nothing in the replay schedules an event whose cause has left the stream, as that of a monthly renewal has.
        let is_orphan = event.metadata().causation_id.is_some() && flow.cause_of(event).is_none();
        return Some(if is_orphan { Action::Inject } else { Action::Redo });
    }
    let name = event.emitter();
    let is_timer = description.iter().flat_map(|it| &it.timers).any(|timer| timer == name);
    let is_subscriber = description.iter().flat_map(|it| &it.subscribers).any(|(subscriber, _)| subscriber == name);
    // The reaction to another service's event stays expected when its subscriber is gone: that is a difference.
    let is_root = match (event.metadata().causation_id, flow.cause_of(event)) {
        (None, _) => true,
        (Some(_), None) => return Some(Action::Inject),
        (Some(_), Some(cause)) => {
            is_timer
                || actions.contains(&format!("{}/{name}", event.service()))
                || (description.is_some() && !is_subscriber && cause.service() == event.service())
        }
    };
    let redoes = description.as_ref().is_some_and(|description| has_state(flow, event.service(), description));
    is_root.then_some(if redoes { Action::Redo } else { Action::Inject })
}

/// Whether a service can import a state for this flow, and may redo its requests.
pub(super) fn has_state(flow: &Flow, service: &str, description: &Description) -> bool {
    description.has_state || !flow.sections(service).requests.is_empty()
}

/// All events that were published in one transaction with this one, in stream order.
pub(super) fn transaction_of<'a>(flow: &'a Flow, event: &'a StoredEvent) -> impl Iterator<Item = &'a StoredEvent> {
    // A request's later events name its first one as their cause. Those of any other transaction share their cause.
    let cause_id = |event: &StoredEvent| event.metadata().causation_id.filter(|_| !event.is_scheduled());
    let origin = cause_id(event).map_or(event.occurrence(), |id| flow.event(id).map_or(id, StoredEvent::occurrence));
    let versions = flow.events.iter().filter(|it| it.occurrence() == origin).map(StoredEvent::id);
    let origin: Vec<Uuid> = versions.chain([origin]).collect();
    flow.events.iter().filter(move |other| {
        origin.contains(&cause_id(other).unwrap_or_else(|| other.occurrence()))
            && (other.service(), other.emitter(), other.is_scheduled())
                == (event.service(), event.emitter(), event.is_scheduled())
    })
}

/// A step whose turn is not recorded stays behind the one that precedes it in the stream.
fn in_captured_order(flow: &Flow, steps: Vec<PlannedStep>) -> VecDeque<PlannedStep> {
    let mut position = 0;
    let placed = steps.into_iter().map(|step| {
        let named = |name: &str| {
            flow.turns.iter().find(|it| (it.event, &it.service, &*it.name) == (step.event, &step.service, name))
        };
        let published = step.event_in(flow, flow).filter(|_| step.action != Action::Deliver);
        // In older files the scheduler's turn has the plain name.
        let turn = published.and_then(|event| named(&publishing_turn(event))).or_else(|| named(&step.name));
        position = turn.map_or(position, |turn| turn.position);
        (position, step)
    });
    let mut placed: Vec<(usize, PlannedStep)> = placed.collect();
    placed.sort_by_key(|(position, _)| *position);
    placed.into_iter().map(|(_, step)| step).collect()
}
