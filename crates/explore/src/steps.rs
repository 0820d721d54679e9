//! The steps of a flow, and which of them the guarantees allow next. No I/O.
//!
//! A subscriber gets the events of a key in the order in which they were published. Between two subscribers of a service that holds
//! only with `mesh.key_order`, by the [`StreamOrder`]. Without it a pause, a rate limit, a parked retry or a dead letter holds back
//! only one of them.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use capture::{Flow, Services, StoredEvent};
use envelope::{Metadata, ids};
use flows::graph::Reactions;
use protocol::nats::KeyOrder;
use uuid::Uuid;

use crate::events::{Events, Ids};
use crate::precedence::StreamOrder;

/// One transaction. Its numbers are positions in the lists of [`Steps`]. They follow the order of discovery, so a search does not
/// depend on the events' ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Step {
    pub(crate) action: Action,
    pub(crate) service: usize,
}

/// In the order in which they are tried, so that the first interleaving is the usual one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Action {
    Deliver {
        event: usize,
        subscriber: usize,
    },
    /// A captured request, timer tick or transaction of a service that does not run.
    Input(usize),
    /// A scheduled event falls due.
    Fire {
        event: usize,
    },
}

/// The part of one service's past that the further steps and the checks depend on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct History {
    /// Its steps other than deliveries.
    pub(crate) done: BTreeSet<Action>,
    /// The [gists](Events::gist) of its events.
    pub(crate) published: BTreeSet<usize>,
    /// The events that wait. Those of one type are in the order of their due times.
    pub(crate) scheduled: Vec<usize>,
    /// The deliveries whose outside calls keep failing. Each holds back the later events of its key, as a dead letter does.
    pub(crate) failing: Vec<Step>,
}

struct Subscriber {
    service: usize,
    name: String,
    reads: Vec<String>,
    /// Whether it keeps a key's order together with the others of its service that have this set.
    keeps_key_order: bool,
}

struct Input {
    step: Step,
    events: Vec<StoredEvent>,
    /// The occurrence that has to be published first: its cause, the event that it answers, or the start of the linked flow that it is about.
    cause: Option<Uuid>,
    /// The previous request. Requests keep their captured order, because a client may have waited for each reply.
    after: Option<Step>,
    /// The cause, if another service has published it. This service can then only have it from the stream.
    consumes: Option<Uuid>,
    /// Whether it comes in every interleaving, because neither its own service runs nor any that it waits for.
    is_certain: bool,
}

/// The services, subscribers, inputs and events that the steps of one flow refer to.
#[derive(Default)]
pub(crate) struct Steps {
    /// The services that run, and then those that only the capture has.
    pub(crate) services: Vec<String>,
    subscribers: Vec<Subscriber>,
    inputs: Vec<Input>,
    pub(crate) events: Events,
    /// How often the scheduled events of one type and key fire in an interleaving.
    rounds: usize,
    /// The services in which `mesh.key_order` has held back a delivery.
    narrowed: RefCell<BTreeSet<usize>>,
}

impl Steps {
    pub(crate) fn new(flow: &Flow, running: &Services, actions: &BTreeSet<String>, rounds: usize, ids: Ids) -> Self {
        let inputs = capture::inputs(flow, running, actions);
        let fixed = inputs.iter().flatten().map(StoredEvent::occurrence).collect();
        let mut steps = Self { rounds, events: Events::new(flow, &fixed, ids), ..Self::default() };
        for (name, description) in running {
            let service = steps.add_service(name);
            let subscribers = description.iter().flat_map(|it| it.subscribers.clone());
            let subscriber = |(name, reads)| Subscriber { service, name, reads, keeps_key_order: false };
            steps.subscribers.extend(subscribers.map(subscriber));
        }
        let mut last_request = None;
        for (index, events) in inputs.into_iter().enumerate() {
            let step = Step { action: Action::Input(index), service: steps.add_service(events[0].service()) };
            let cause = flow.cause_of(&events[0]).map(StoredEvent::occurrence);
            let after = if cause.is_none() { last_request.replace(step) } else { None };
            let cause = cause.or_else(|| start_of_linked_flow(flow, &events[0]));
            let foreign = flow.cause_of(&events[0]).filter(|cause| cause.service() != events[0].service());
            let certain = || steps.inputs.iter().filter(|input| input.is_certain);
            let is_certain = !running.contains_key(events[0].service())
                && after.is_none_or(|after| certain().any(|input| input.step == after))
                && cause.is_none_or(|cause| certain().flat_map(|it| &it.events).any(|it| it.occurrence() == cause));
            let consumes = foreign.map(StoredEvent::occurrence);
            steps.inputs.push(Input { step, events, cause, after, consumes, is_certain });
        }
        steps
    }

    /// Applies the services' settings.
    pub(crate) fn keep_key_orders(&mut self, orders: &BTreeMap<String, KeyOrder>) {
        for subscriber in &mut self.subscribers {
            let order = orders.get(&self.services[subscriber.service]);
            subscriber.keeps_key_order = order.is_some_and(|order| order.includes(&subscriber.name));
        }
    }

    /// Holds each request back until the event that it `answers` is published: the last such event before it in the capture.
    pub(crate) fn await_questions(&mut self, flow: &Flow, answers: &Reactions) {
        for input in self.inputs.iter_mut().filter(|input| input.consumes.is_none() && !input.is_certain) {
            let answer = &input.events[0];
            let Some(questions) = answers.get(&answer.metadata().event_type.qualified_name()) else { continue };
            let earlier = flow.events.iter().filter(|event| event.sequence() < answer.sequence());
            let asked = earlier.filter(|event| questions.contains(&event.metadata().event_type.qualified_name()));
            let question = asked.max_by_key(|event| (event.metadata().key == answer.metadata().key, event.sequence()));
            input.cause = question.map(StoredEvent::occurrence).or(input.cause);
        }
    }

    /// Whether a step is a delivery to a subscriber that `mesh.key_order` includes.
    pub(crate) fn keeps_key_order(&self, step: Step) -> bool {
        matches!(step.action, Action::Deliver { subscriber, .. } if self.subscribers[subscriber].keeps_key_order)
    }

    /// The services in which `mesh.key_order` has ruled out a step so far.
    pub(crate) fn narrowed(&self) -> BTreeSet<String> {
        self.narrowed.borrow().iter().map(|service| self.services[*service].clone()).collect()
    }

    /// The occurrence that a step's service has read from the stream.
    pub(crate) fn consumed(&self, step: Step) -> Option<Uuid> {
        match step.action {
            Action::Deliver { event, .. } => Some(self.events[event].occurrence()),
            Action::Input(input) => self.inputs[input].consumes,
            Action::Fire { .. } => None,
        }
    }

    /// The occurrences that are certain to be published before a step, apart from those of its own service.
    pub(crate) fn causes(&self, step: Step) -> Vec<Uuid> {
        let Action::Input(input) = step.action else { return self.consumed(step).into_iter().collect() };
        let Input { cause, after, .. } = &self.inputs[input];
        cause
            .iter()
            .copied()
            .chain(after.iter().flat_map(|it| self.events_of(*it)).map(StoredEvent::occurrence))
            .collect()
    }

    /// The events of all requests, timer ticks and other services.
    pub(crate) fn input_events(&self) -> impl Iterator<Item = &StoredEvent> {
        self.inputs.iter().flat_map(|input| &input.events)
    }

    /// Whether a further step may consume an occurrence that is published.
    pub(crate) fn may_be_consumed(&self, occurrence: Uuid, pending: &[Step]) -> bool {
        let inputs = self.inputs.iter().map(|input| &input.step);
        pending.iter().chain(inputs).any(|step| self.consumed(*step) == Some(occurrence))
    }

    fn add_service(&mut self, name: &str) -> usize {
        self.services.iter().position(|known| known == name).unwrap_or_else(|| {
            self.services.push(name.to_owned());
            self.services.len() - 1
        })
    }

    /// The event that a step delivers, or those that it is to publish. Never empty.
    pub(crate) fn events_of(&self, step: Step) -> &[StoredEvent] {
        match step.action {
            Action::Deliver { event, .. } | Action::Fire { event } => std::slice::from_ref(&self.events[event]),
            Action::Input(input) => &self.inputs[input].events,
        }
    }

    /// The service that takes a step, and its subscriber, operation or timer.
    pub(crate) fn taker(&self, step: Step) -> (&str, &str) {
        let name = match step.action {
            Action::Deliver { subscriber, .. } => &self.subscribers[subscriber].name,
            Action::Input(_) | Action::Fire { .. } => self.events_of(step)[0].emitter(),
        };
        (&self.services[step.service], name)
    }

    /// The deliveries of the events that a step has published.
    pub(crate) fn deliveries(&self, published: &[usize]) -> Vec<Step> {
        let mut deliveries = Vec::new();
        let mut queued = BTreeSet::new();
        for &event in published {
            let metadata = self.metadata(event);
            let event_type = self.metadata(event).event_type.to_string();
            for (subscriber, Subscriber { service, reads, .. }) in self.subscribers.iter().enumerate() {
                // Dual-published versions are one delivery.
                if reads.contains(&event_type) && queued.insert((subscriber, metadata.occurrence())) {
                    deliveries.push(Step { action: Action::Deliver { event, subscriber }, service: *service });
                }
            }
        }
        deliveries
    }

    /// The steps that can come next, given the history of each service and the deliveries that are not made yet.
    pub(crate) fn possible(&self, histories: &[&History], pending: &[Step], order: &StreamOrder) -> Vec<Step> {
        let is_done = |step: Step| histories[step.service].done.contains(&step.action);
        let is_published = |occurrence: Uuid| {
            histories.iter().flat_map(|it| &it.published).any(|event| self.events[*event].occurrence() == occurrence)
        };
        let is_next = |it: &&Input| {
            !is_done(it.step)
                && it.after.is_none_or(is_done)
                && it.cause.is_none_or(is_published)
                && self.captured_before(it).all(is_done)
                // An operator acts on a flow at rest. At any other moment a correction would meet a state that nobody was shown.
                && (pending.is_empty() || !it.events[0].is_act_record())
        };
        let is_first =
            |step: &Step| !histories[step.service].failing.contains(step) && !self.waits(*step, pending, order);
        let mut steps: Vec<Step> = pending.iter().copied().filter(is_first).collect();
        steps.extend(self.inputs.iter().filter(is_next).map(|input| input.step));
        for (service, history) in histories.iter().enumerate() {
            let due = history.scheduled.iter().copied().filter(|event| self.can_fire(*event, history));
            steps.extend(due.map(|event| Step { action: Action::Fire { event }, service }));
        }
        steps.sort_unstable();
        steps
    }

    /// Whether `step` can only come after `earlier`, a step of another service that has published these events.
    pub(crate) fn follows(&self, step: Step, earlier: Step, published: &[usize]) -> bool {
        match step.action {
            Action::Deliver { event, .. } => published.contains(&event),
            Action::Input(input) => {
                let Input { cause, after, .. } = &self.inputs[input];
                *after == Some(earlier) || published.iter().any(|it| Some(self.events[*it].occurrence()) == *cause)
            }
            Action::Fire { .. } => false,
        }
    }

    /// The inputs that a service which does not run has published before this one, for the same key. They matter only to
    /// subscribers with `mesh.key_order`. One that may never come is left out, since nothing could follow it.
    fn captured_before<'a>(&'a self, input: &'a Input) -> impl Iterator<Item = Step> + 'a {
        let matters = self.subscribers.iter().any(|subscriber| subscriber.keeps_key_order);
        let earlier = self.inputs.iter().take_while(move |it| matters && it.step != input.step);
        let shares_key = move |it: &Input| it.events[0].metadata().key == input.events[0].metadata().key;
        earlier
            .filter(move |it| it.is_certain && it.step.service == input.step.service && shares_key(it))
            .map(|it| it.step)
    }

    /// Whether a delivery has to wait for another one.
    fn waits(&self, step: Step, pending: &[Step], order: &StreamOrder) -> bool {
        if !self.keeps_key_order(step) {
            return pending.iter().any(|first| self.holds_back(*first, step));
        }
        let later = &self.events_of(step)[0];
        let is_first = |first: &Step| {
            let event = &self.events_of(*first)[0];
            first.service == step.service
                && self.keeps_key_order(*first)
                && event.metadata().key == later.metadata().key
                && order.puts_first(step.service, event.occurrence(), later.occurrence())
        };
        let waits = pending.iter().any(is_first);
        if waits && !pending.iter().any(|first| self.holds_back(*first, step)) {
            self.narrowed.borrow_mut().insert(step.service);
        }
        waits
    }

    /// Whether two deliveries are in the queue of one subscriber, in this order.
    fn holds_back(&self, first: Step, second: Step) -> bool {
        let (Action::Deliver { event, subscriber }, Action::Deliver { event: later, subscriber: its_subscriber }) =
            (first.action, second.action)
        else {
            return false;
        };
        subscriber == its_subscriber
            && self.metadata(event).key == self.metadata(later).key
            && (self.metadata(event).sequence, event) < (self.metadata(later).sequence, later)
    }

    /// Any step may be delayed for any time, so a scheduled event waits only for earlier ones of its own type and key.
    fn can_fire(&self, event: usize, history: &History) -> bool {
        let kind = |event: usize| (&self.metadata(event).event_type, &self.metadata(event).key);
        let fired =
            history.done.iter().filter(|it| matches!(it, Action::Fire { event: it } if kind(*it) == kind(event)));
        history.scheduled.iter().find(|it| kind(**it) == kind(event)) == Some(&event) && fired.count() < self.rounds
    }

    fn metadata(&self, event: usize) -> &Metadata {
        self.events[event].metadata()
    }
}

/// The event with which a handler has started the flow of a later request. No client knows of that flow before.
fn start_of_linked_flow(flow: &Flow, request: &StoredEvent) -> Option<Uuid> {
    let linked = Some(request.metadata().correlation_id).filter(|id| *id != flow.id)?;
    let first = flow.events.iter().find(|event| ids::is_flow_of(linked, &event.metadata().key))?;
    let is_earlier = first.sequence() < request.sequence() && flow.cause_of(first).is_some();
    is_earlier.then(|| first.occurrence())
}

#[cfg(test)]
mod tests {
    use capture::protocol::Description;

    use super::*;
    use crate::events::sample;

    /// The next actions of a service with one subscriber. Events 0 and 1 share a key, and event 2 has another.
    fn possible(history: &History, undelivered: &[usize], rounds: usize) -> Vec<Action> {
        let description =
            Description { subscribers: vec![("renew".into(), vec!["plans.due.v1".into()])], ..Description::default() };
        let services = [("plans".into(), Some(description))].into();
        let mut steps = Steps::new(&Flow::default(), &services, &BTreeSet::new(), rounds, Ids::Shared);
        for (key, id) in ["a", "a", "b"].into_iter().zip(1..) {
            steps.events.add(sample(id, "plans.due", key, "{}"));
        }
        let possible = steps.possible(&[history], &steps.deliveries(undelivered), &StreamOrder::default());
        possible.iter().map(|step| step.action).collect()
    }

    #[test]
    fn a_subscriber_gets_the_events_of_a_key_in_order_and_none_behind_a_failing_call() {
        let deliver = |event| Action::Deliver { event, subscriber: 0 };
        assert_eq!(possible(&History::default(), &[0, 1, 2], 1), [0, 2].map(deliver));
        assert_eq!(possible(&History::default(), &[1, 2], 1), [1, 2].map(deliver));
        let history = History { failing: vec![Step { action: deliver(0), service: 0 }], ..History::default() };
        assert_eq!(possible(&history, &[0, 1, 2], 1), [deliver(2)]);
    }

    #[test]
    fn the_scheduled_events_of_a_key_fire_by_due_time_and_for_some_rounds() {
        let fire = |event| Action::Fire { event };
        assert_eq!(possible(&History { scheduled: vec![1, 0, 2], ..History::default() }, &[], 1), [1, 2].map(fire));
        let history = History { scheduled: vec![0], done: [fire(1)].into(), ..History::default() };
        assert_eq!((possible(&history, &[], 1), possible(&history, &[], 2)), (vec![], vec![fire(0)]));
    }
}
