//! The steps of a flow, and which of them the guarantees allow next. No I/O.
//!
//! A subscriber gets the events of a key in the order in which they were published. Between two subscribers no order holds, even in
//! one service: a pause, a rate limit, a parked retry or a dead letter holds back only one of them.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use envelope::{Metadata, headers};
use replay::{Flow, Services, StoredEvent};
use uuid::Uuid;

/// The headers that differ between two runs of one step.
const INCIDENTAL: [&str; 3] = [headers::CE_TIME, headers::CE_TRACEPARENT, headers::CE_TRACESTATE];

/// One transaction. Its numbers are positions in the lists of [`Steps`]. They follow the order of discovery, so a search does not
/// depend on the events' ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Step {
    pub(super) action: Action,
    pub(super) service: usize,
}

/// In the order in which they are tried, so that the first interleaving is the usual one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Action {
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

/// The steps and events of one service, regardless of their order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct History {
    pub(super) done: BTreeSet<Action>,
    pub(super) published: BTreeSet<usize>,
    /// The events that wait. Those of one type are in the order of their due times.
    pub(super) scheduled: Vec<usize>,
}

struct Subscriber {
    service: usize,
    name: String,
    reads: Vec<String>,
}

struct Input {
    step: Step,
    events: Vec<StoredEvent>,
    /// The occurrence that has to be published first.
    cause: Option<Uuid>,
    /// The previous request. Requests keep their captured order, because a client may have waited for each reply.
    after: Option<Step>,
}

/// The services, subscribers, inputs and events that the steps of one flow refer to.
#[derive(Default)]
pub(super) struct Steps {
    /// The services that run, and then those that only the capture has.
    pub(super) services: Vec<String>,
    subscribers: Vec<Subscriber>,
    inputs: Vec<Input>,
    /// Every event that any interleaving has published or scheduled. One id can have another content in another interleaving.
    pub(super) events: Vec<StoredEvent>,
    by_content: HashMap<Vec<u8>, usize>,
    /// How often the scheduled events of one type and key fire in an interleaving.
    rounds: usize,
}

impl Steps {
    pub(super) fn new(flow: &Flow, running: &Services, actions: &BTreeSet<String>, rounds: usize) -> Self {
        let mut steps = Self { rounds, ..Self::default() };
        for (name, description) in running {
            let service = steps.add_service(name);
            let subscribers = description.iter().flat_map(|it| it.subscribers.clone());
            steps.subscribers.extend(subscribers.map(|(name, reads)| Subscriber { service, name, reads }));
        }
        let mut last_request = None;
        for (index, events) in replay::inputs(flow, running, actions).into_iter().enumerate() {
            let step = Step { action: Action::Input(index), service: steps.add_service(events[0].service()) };
            let cause = flow.cause_of(&events[0]).map(StoredEvent::occurrence);
            let after = if cause.is_none() { last_request.replace(step) } else { None };
            steps.inputs.push(Input { step, events, cause, after });
        }
        steps
    }

    fn add_service(&mut self, name: &str) -> usize {
        self.services.iter().position(|known| known == name).unwrap_or_else(|| {
            self.services.push(name.to_owned());
            self.services.len() - 1
        })
    }

    /// The number of an event, which is the same for equal events.
    pub(super) fn add_event(&mut self, event: StoredEvent) -> usize {
        let headers = event.raw().headers.iter().filter(|(name, _)| !INCIDENTAL.contains(&name.as_str()));
        let headers: String = headers.flat_map(|(name, value)| [name, ":", value, "\n"]).collect();
        *self.by_content.entry([headers.as_bytes(), &event.raw().body].concat()).or_insert_with(|| {
            self.events.push(event);
            self.events.len() - 1
        })
    }

    /// The event that a step delivers, or those that it is to publish. Never empty.
    pub(super) fn events_of(&self, step: Step) -> &[StoredEvent] {
        match step.action {
            Action::Deliver { event, .. } | Action::Fire { event } => &self.events[event..=event],
            Action::Input(input) => &self.inputs[input].events,
        }
    }

    /// The service that takes a step, and its subscriber, operation or timer.
    pub(super) fn taker(&self, step: Step) -> (&str, &str) {
        let name = match step.action {
            Action::Deliver { subscriber, .. } => &self.subscribers[subscriber].name,
            Action::Input(_) | Action::Fire { .. } => self.events_of(step)[0].emitter(),
        };
        (&self.services[step.service], name)
    }

    /// The deliveries of the events that a service has published, with one queue for each subscriber and key.
    pub(super) fn queues(&self, history: &History) -> Vec<Vec<Step>> {
        let mut published = Vec::from_iter(history.published.iter().copied());
        published.sort_by_key(|event| self.metadata(*event).sequence);
        let (mut queues, mut queued) = (BTreeMap::<_, Vec<Step>>::new(), BTreeSet::new());
        for event in published {
            let (metadata, event_type) = (self.metadata(event), self.metadata(event).event_type.to_string());
            for (subscriber, Subscriber { service, reads, .. }) in self.subscribers.iter().enumerate() {
                // Dual-published versions are one delivery.
                if reads.contains(&event_type) && queued.insert((subscriber, metadata.occurrence())) {
                    let step = Step { action: Action::Deliver { event, subscriber }, service: *service };
                    queues.entry((subscriber, &metadata.key)).or_default().push(step);
                }
            }
        }
        queues.into_values().collect()
    }

    /// The steps that can come next, given the history of each service and all [queues](Steps::queues).
    pub(super) fn possible<'a>(
        &self,
        histories: &[&History],
        queues: impl Iterator<Item = &'a Vec<Step>>,
    ) -> Vec<Step> {
        let is_done = |step: Step| histories[step.service].done.contains(&step.action);
        let is_published = |occurrence: Uuid| {
            histories.iter().flat_map(|it| &it.published).any(|event| self.events[*event].occurrence() == occurrence)
        };
        let is_next =
            |it: &&Input| !is_done(it.step) && it.after.is_none_or(is_done) && it.cause.is_none_or(is_published);
        let mut steps: Vec<Step> =
            queues.filter_map(|queue| queue.iter().copied().find(|step| !is_done(*step))).collect();
        steps.extend(self.inputs.iter().filter(is_next).map(|input| input.step));
        for (service, history) in histories.iter().enumerate() {
            let due = history.scheduled.iter().copied().filter(|event| self.can_fire(*event, history));
            steps.extend(due.map(|event| Step { action: Action::Fire { event }, service }));
        }
        steps.sort_unstable();
        steps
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

#[cfg(test)]
mod tests {
    use replay::protocol::Description;

    use super::*;

    #[derive(serde::Serialize, serde::Deserialize)]
    struct Due {
        key: String,
    }

    impl envelope::Event for Due {
        const DOMAIN: &'static str = "plans";
        const NAME: &'static str = "due";
        const MAJOR: u16 = 1;
        const REVISION: u16 = 1;

        fn key(&self) -> String {
            self.key.clone()
        }
    }

    /// The next actions of a service with one subscriber. Events 0 and 1 share a key, and event 2 has another.
    fn possible(history: &History, rounds: usize) -> Vec<Action> {
        let description =
            Description { subscribers: vec![("renew".into(), vec!["plans.due.v1".into()])], ..Description::default() };
        let mut steps =
            Steps::new(&Flow::default(), &[("plans".into(), Some(description))].into(), &BTreeSet::new(), rounds);
        for (key, id) in ["a", "a", "b"].into_iter().zip(1..) {
            let raw = mesh::testing::message(&Due { key: key.into() }, Uuid::from_u128(id)).unwrap();
            steps.add_event(StoredEvent::new(raw, 1, crate::base::clock::now()).unwrap());
        }
        steps.possible(&[history], steps.queues(history).iter()).iter().map(|step| step.action).collect()
    }

    #[test]
    fn a_subscriber_gets_the_events_of_a_key_in_order() {
        let deliver = |event| Action::Deliver { event, subscriber: 0 };
        let history = History { published: [0, 1, 2].into(), ..History::default() };
        assert_eq!(possible(&history, 1), [0, 2].map(deliver));
        assert_eq!(possible(&History { done: [deliver(0)].into(), ..history }, 1), [1, 2].map(deliver));
    }

    #[test]
    fn the_scheduled_events_of_a_key_fire_by_due_time_and_for_some_rounds() {
        let fire = |event| Action::Fire { event };
        assert_eq!(possible(&History { scheduled: vec![1, 0, 2], ..History::default() }, 1), [1, 2].map(fire));
        let history = History { scheduled: vec![0], done: [fire(1)].into(), ..History::default() };
        assert_eq!((possible(&history, 1), possible(&history, 2)), (vec![], vec![fire(0)]));
    }
}
