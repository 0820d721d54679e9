//! The one account of a project's events: what can follow each, what undoes it, and what a flow can wait for.
//!
//! The flow tools, `replay` and `explore` all ask it, so they agree. It reads roles and subscribers, and never the words in a name.

use std::collections::{BTreeMap, BTreeSet};

use sagamesh_contracts::catalogue::{Reaction, ServiceEntry};
use sagamesh_contracts::flow::Flow;
use sagamesh_contracts::{OutcomeKind, Roles};

/// Events, as `<domain>.<event>`.
pub type Names = BTreeSet<String>;

/// For an event, those that follow directly from it.
pub type Reactions = BTreeMap<String, Names>;

/// The roles of all events, and the subscribers that lead from one to another.
#[derive(Debug, Clone, Default)]
pub struct Graph {
    /// The events that begin a flow.
    pub entries: Names,
    /// The events that end a flow of any kind.
    pub ends: Names,
    /// Each effect with its undo.
    pub effects: BTreeMap<String, Option<String>>,
    /// The events that undo an effect.
    pub undos: Names,
    /// The events after which a flow cannot succeed.
    pub failures: Names,
    /// Failures and undos.
    pub setbacks: Names,
    /// The events at which a flow waits for someone outside.
    pub rests: Names,
    /// The events that are expected after an end.
    pub after_end: Names,
    /// The events that a subscriber publishes which schedules the next round of its own cycle.
    pub recurring: Names,
    /// The events of requests and timers.
    pub requested: Names,
    /// The events that an operator may publish.
    pub offered: Names,
    /// The events that begin a round of a cycle.
    pub(crate) renewals: Names,
    /// The ends of a flow that declares none of its own.
    pub(crate) marked_ends: Names,
    next: Reactions,
    /// The same through any number of subscribers, within one flow.
    reachable: Reactions,
    /// For each entry, what its request may publish or schedule with it.
    beside_entry: Reactions,
}

impl Graph {
    /// The graph of a catalogue, with its declared flows and the roles that it has no place for.
    pub fn new(services: &[ServiceEntry], flows: &[Flow], roles: &Roles) -> Self {
        let mut graph = Self { rests: roles.rests.clone(), after_end: roles.after_end.clone(), ..Self::default() };
        graph.offered.clone_from(&roles.offered);
        for flow in flows {
            graph.entries.insert(flow.entry.clone());
            graph.ends.extend(flow.terminal.iter().cloned());
        }
        services.iter().for_each(|service| graph.add_events(service));
        services.iter().for_each(|service| graph.add_handlers(service));
        graph.ends.extend(graph.marked_ends.iter().cloned());
        graph.setbacks = &graph.failures | &graph.undos;
        let reach_of = |event: &String| graph.reach(event, |_| false).into_iter().map(str::to_owned).collect();
        let reachable = graph.next.keys().map(|event| (event.clone(), reach_of(event))).collect();
        Self { reachable, ..graph }
    }

    /// The graph of a catalogue alone.
    pub fn of_services(services: &[ServiceEntry]) -> Self {
        Self::new(services, &[], &Roles::default())
    }

    fn add_events(&mut self, service: &ServiceEntry) {
        for event in &service.events {
            let name = event.event_type.qualified_name();
            let if_marked = |role: OutcomeKind| event.outcome.contains(&role).then(|| name.clone());
            self.entries.extend(if_marked(OutcomeKind::Entry));
            self.marked_ends.extend(if_marked(OutcomeKind::End));
            self.failures.extend(if_marked(OutcomeKind::Failure));
            self.undos.extend(if_marked(OutcomeKind::Undo).into_iter().chain(event.undone_by.clone()));
            if event.undone_by.is_some() {
                self.effects.insert(name, event.undone_by.clone());
            } else if event.outcome.contains(&OutcomeKind::Effect) {
                self.effects.entry(name).or_default();
            }
        }
    }

    fn add_handlers(&mut self, service: &ServiceEntry) {
        for Reaction { on, emits, at_most_per_key, .. } in &service.reactions {
            self.next.entry(on.clone()).or_default().extend(emits.iter().cloned());
            if *at_most_per_key == Some(Reaction::RECURRING) {
                self.renewals.insert(on.clone());
                self.recurring.extend(emits.iter().cloned());
            }
        }
        for action in &service.actions {
            if action.name == Roles::OPERATOR {
                self.offered.extend(action.emits.iter().cloned());
                continue;
            }
            self.requested.extend(action.emits.iter().cloned());
            let (entries, others): (Names, Names) =
                action.emits.iter().cloned().partition(|event| self.entries.contains(event));
            for entry in entries {
                self.beside_entry.entry(entry).or_default().extend(others.iter().cloned());
            }
        }
    }

    /// The events that subscribers may publish on this one.
    pub fn answers<'a>(&'a self, event: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        self.next.get(event).into_iter().flatten().map(String::as_str)
    }

    /// Whether a subscriber may answer `event` with `answer`.
    pub fn is_answered_by(&self, event: &str, answer: &str) -> bool {
        self.answers(event).any(|known| known == answer)
    }

    /// These events, and all that subscribers may publish because of them, also in the flows that they start.
    pub fn following<'a>(&'a self, events: impl IntoIterator<Item = &'a str>) -> BTreeSet<&'a str> {
        reachable(&self.next, events)
    }

    /// An event and those that can follow from it in its own flow. The walk includes an event at which it stops.
    pub(crate) fn reach<'a>(&'a self, from: &'a str, stops_at: impl Fn(&str) -> bool) -> BTreeSet<&'a str> {
        walk([from], |event| {
            let goes_on = !stops_at(event);
            self.answers(event).filter(move |next| goes_on && !self.entries.contains(*next))
        })
    }

    /// An event and those from which subscribers can lead to it, back to `entry`.
    pub fn leading_to<'a>(&'a self, event: &'a str, entry: &str) -> BTreeSet<&'a str> {
        walk([event], |event| {
            let causes = self.next.keys().map(String::as_str);
            causes.filter(move |cause| event != entry && self.is_answered_by(cause, event))
        })
    }

    /// Whether `to` is `from`, or can follow from it in its own flow.
    pub(crate) fn leads_to(&self, from: &str, to: &str) -> bool {
        from == to || self.reachable.get(from).is_some_and(|events| events.contains(to))
    }

    /// Whether any event of `from` leads to any of `to`.
    pub(crate) fn connects(&self, from: &[String], to: &[String]) -> bool {
        from.iter().any(|from| to.iter().any(|to| self.leads_to(from, to)))
    }

    /// An entry and the events that its request may add to it, such as a timer.
    pub(crate) fn first_events<'a>(&'a self, entry: &'a str) -> impl Iterator<Item = &'a str> {
        self.beside_entry.get(entry).into_iter().flatten().map(String::as_str).chain([entry])
    }

    /// Whether a flow that begins with `entry` can get to this event without a further request.
    pub(crate) fn can_have(&self, entry: &str, event: &str) -> bool {
        self.first_events(entry).any(|first| self.leads_to(first, event))
    }

    /// Whether a flow that begins with `entry` can get to an event at which it rests.
    pub fn may_rest(&self, entry: &str) -> bool {
        self.rests.iter().any(|rest| self.can_have(entry, rest))
    }

    /// Whether an end is a success. One that an undo leads to is not, even without a mark: it ends a teardown.
    pub fn is_success(&self, event: &str) -> bool {
        self.ends.contains(event)
            && !self.setbacks.contains(event)
            && !self.undos.iter().any(|undo| self.is_answered_by(undo, event))
    }

    /// Whether a flow has got further with this event, short of its end.
    pub(crate) fn is_milestone(&self, event: &str) -> bool {
        self.effects.contains_key(event) || self.rests.contains(event)
    }

    /// The events that can follow from this one without any of `setbacks`, itself included.
    pub(crate) fn ahead_of<'a>(&'a self, event: &'a str, setbacks: &Names) -> BTreeSet<&'a str> {
        let mut ahead = self.reach(event, |it| setbacks.contains(it));
        ahead.retain(|it| !setbacks.contains(*it));
        ahead
    }

    /// Whether subscribers can lead from this event to a success or a rest, without a setback on the way.
    pub fn may_succeed_after(&self, event: &str) -> bool {
        self.ahead_of(event, &self.setbacks).iter().any(|it| self.is_success(it) || self.rests.contains(*it))
    }

    /// Whether a request can still take a flow further than the events that it has `reached`, by publishing or scheduling them.
    pub fn has_way_ahead(&self, reached: &BTreeSet<&str>) -> bool {
        let has_begun_cycle = reached.iter().any(|event| self.recurring.contains(*event));
        let is_goal = |event: &str| {
            self.is_success(event) || self.is_milestone(event) || self.recurring.contains(event) && !has_begun_cycle
        };
        let mut ahead = self.requested.difference(&self.entries).flat_map(|event| self.ahead_of(event, &self.setbacks));
        ahead.any(|event| is_goal(event) && !reached.contains(event))
    }
}

/// The events of `start`, and all that follow from them by these reactions.
pub fn reachable<'a>(reactions: &'a Reactions, start: impl IntoIterator<Item = &'a str>) -> BTreeSet<&'a str> {
    walk(start, |event| reactions.get(event).into_iter().flatten().map(String::as_str))
}

fn walk<'a, Next: Iterator<Item = &'a str>>(
    start: impl IntoIterator<Item = &'a str>,
    next: impl Fn(&'a str) -> Next,
) -> BTreeSet<&'a str> {
    let mut found = BTreeSet::new();
    let mut left = Vec::from_iter(start);
    while let Some(event) = left.pop() {
        if found.insert(event) {
            left.extend(next(event));
        }
    }
    found
}
