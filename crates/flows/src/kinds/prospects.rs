//! Sorts events by what they can lead to. That tells a webhook from a cancellation, and a renewal from a last deadline.

use std::collections::{BTreeMap, BTreeSet};

use contracts::catalogue::{Reaction, ServiceEntry};
use contracts::flow::Flow;
use contracts::{OutcomeKind, Roles};

use super::setbacks::events_of;
use crate::graph::{Graph, marked, undos};

/// The prospects of all events in one kind of flow. An event that is in no set, such as a comment, changes nothing.
#[derive(Debug, Clone, Default)]
pub(crate) struct Prospects {
    /// Without a setback, they can lead to an effect, a rest, another round or an end.
    pub(crate) advancing: BTreeSet<String>,
    /// They cannot advance the flow, and can make it fail: a cancellation or a last deadline.
    pub(crate) giving_up: BTreeSet<String>,
    /// They can do neither, and can lead to an undo.
    pub(crate) undoing: BTreeSet<String>,
    /// After an end, they set the flow on its way to another.
    pub(crate) reopening: BTreeSet<String>,
    /// Requests, timers and operators can publish them in a flow that has begun.
    pub(crate) requested: BTreeSet<String>,
    /// For each event at which a flow rests, the requests that lead to that rest, and so do not answer it.
    before_rest: BTreeMap<String, BTreeSet<String>>,
}

impl Prospects {
    pub(super) fn new(
        flow: &Flow,
        setbacks: &BTreeSet<String>,
        services: &[ServiceEntry],
        roles: &Roles,
        graph: &Graph,
    ) -> Self {
        let undos = undos(services);
        let failures = marked(services, OutcomeKind::Failure);
        let reactions = services.iter().flat_map(|entry| &entry.reactions);
        let renewals = reactions.filter(|it| it.at_most_per_key == Some(Reaction::RECURRING)).map(|it| it.on.clone());
        let mut goals = &marked(services, OutcomeKind::Effect) | &roles.rests;
        goals.extend(renewals.chain(flow.terminal.iter().cloned()));

        let is_end = |event: &str| flow.terminal.iter().any(|end| end == event);
        // A request may come between a goal and the end, so a flow that is back at one of its first goals can succeed
        // too.
        let first_way = graph.reach(&flow.entry, |it| setbacks.contains(it) || roles.after_end.contains(it));
        let is_way_to_success = |event: &str| {
            (is_end(event) || goals.contains(event) && first_way.contains(event)) && !roles.after_end.contains(event)
        };
        let is_defeat = |event: &str| failures.contains(event) || is_end(event) && setbacks.contains(event);
        let declared = services.iter().flat_map(|entry| &entry.facts).map(|event| event.event_type.qualified_name());
        let mut prospects = Self { requested: requested(services), ..Self::default() };
        for event in declared.chain(events_of(flow).cloned()) {
            let mut forward = graph.reach(&event, |it| setbacks.contains(it));
            forward.retain(|it| !setbacks.contains(*it));
            let before_undos = graph.reach(&event, |it| undos.contains(it));
            if forward.iter().any(|it| goals.contains(*it)) {
                prospects.advancing.insert(event.clone());
            } else if before_undos.iter().any(|it| is_defeat(it)) {
                prospects.giving_up.insert(event.clone());
            } else if before_undos.iter().any(|it| undos.contains(*it)) {
                prospects.undoing.insert(event.clone());
            }
            let can_succeed = forward.iter().any(|it| is_way_to_success(it));
            let owes_an_end = flow.steps.iter().any(|it| it.after == event && it.expect.iter().all(|it| is_end(it)));
            if can_succeed || event == flow.entry || owes_an_end && !setbacks.contains(&event) {
                prospects.reopening.insert(event.clone());
            }
        }
        prospects.before_rest = roles.rests.iter().map(|rest| (rest.clone(), prospects.before(rest, graph))).collect();
        prospects
    }

    /// Whether an event from outside can be the one that a flow waits for while it rests at `rest`.
    pub(crate) fn answers(&self, event: &str, rest: &str) -> bool {
        self.is_awaitable(event) && !self.before_rest.get(rest).is_some_and(|earlier| earlier.contains(event))
    }

    fn is_awaitable(&self, event: &str) -> bool {
        self.advancing.contains(event) || self.undoing.contains(event)
    }

    /// The requests that lead to a rest. If all do, the flow comes back to it, and any of them may be the answer.
    fn before(&self, rest: &str, graph: &Graph) -> BTreeSet<String> {
        let awaitable = self.requested.iter().filter(|event| self.is_awaitable(event));
        let (earlier, later): (BTreeSet<_>, BTreeSet<_>) =
            awaitable.cloned().partition(|event| event != rest && graph.leads_to(event, rest));
        if later.is_empty() { BTreeSet::new() } else { earlier }
    }
}

fn requested(services: &[ServiceEntry]) -> BTreeSet<String> {
    let entries = marked(services, OutcomeKind::Entry);
    let published = services.iter().flat_map(|entry| &entry.actions).flat_map(|action| &action.emits);
    published.filter(|event| !entries.contains(*event)).cloned().collect()
}
