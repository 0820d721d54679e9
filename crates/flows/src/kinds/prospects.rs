//! Sorts events by what they can lead to. That tells a webhook from a cancellation, and a renewal from a last deadline.

use std::collections::{BTreeMap, BTreeSet};

use sagamesh_contracts::catalogue::ServiceEntry;
use sagamesh_contracts::flow::Flow;

use super::setbacks::events_of;
use crate::graph::Graph;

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
    pub(super) fn new(flow: &Flow, setbacks: &BTreeSet<String>, services: &[ServiceEntry], graph: &Graph) -> Self {
        let Graph { undos, failures, after_end, .. } = graph;
        let is_end = |event: &str| flow.terminal.iter().any(|end| end == event);
        let is_goal = |event: &str| graph.is_milestone(event) || graph.renewals.contains(event) || is_end(event);
        // A request may come between a goal and the end, so a flow that is back at one of its first goals can succeed
        // too.
        let way_from = |first| graph.reach(first, |it| setbacks.contains(it) || after_end.contains(it));
        let first_way = BTreeSet::from_iter(graph.first_events(&flow.entry).flat_map(way_from));
        let is_way_to_success =
            |event: &str| (is_end(event) || is_goal(event) && first_way.contains(event)) && !after_end.contains(event);
        let is_defeat = |event: &str| failures.contains(event) || is_end(event) && setbacks.contains(event);
        let declared =
            services.iter().flat_map(|service| &service.events).map(|event| event.event_type.qualified_name());
        let requested = &(&graph.requested | &graph.offered) - &graph.entries;
        let mut prospects = Self { requested, ..Self::default() };
        for event in declared.chain(events_of(flow).cloned()) {
            let forward = graph.ahead_of(&event, setbacks);
            let before_undos = graph.reach(&event, |it| undos.contains(it));
            // An entry's way on may be a timer of its request, while its subscribers only set a deadline.
            if event == flow.entry || forward.iter().any(|it| is_goal(it)) {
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
        prospects.before_rest = graph.rests.iter().map(|rest| (rest.clone(), prospects.before(rest, graph))).collect();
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
