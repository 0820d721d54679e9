//! Decides which requests and scheduled events a flow waits for, and which could only make it give up.

use std::collections::BTreeSet;

use protocol::explain::Scheduled;
use sagamesh_contracts::Roles;
use uuid::Uuid;

use super::wait::{Route, Silent, Wait};
use crate::course::Course;
use crate::diagnosis::Examined;
use crate::event::any_of;
use crate::kinds::{FlowKind, Kinds};
use crate::progress::Expected;
use crate::timeline::Timeline;

/// An open flow, as far as events from outside can concern it.
pub(super) struct Outside<'a> {
    pub(super) kinds: &'a Kinds,
    pub(super) kind: &'a FlowKind,
    pub(super) timeline: &'a Timeline,
    pub(super) course: &'a Course,
    pub(super) silent: &'a [Examined<'a>],
}

impl Outside<'_> {
    /// Whether the latest round cannot succeed any more.
    pub(super) fn has_failed(&self) -> bool {
        let mut events = self.timeline.events[self.course.round..].iter();
        self.course.has_failed_end(self.kind)
            || self.course.ends.is_empty() && events.any(|event| self.kind.failures.contains(event.qualified_name()))
    }

    /// The events that take the flow further: towards its undos if it has failed, and else towards a success.
    fn way_on(&self) -> &BTreeSet<String> {
        if self.has_failed() { &self.kind.prospects.undoing } else { &self.kind.prospects.advancing }
    }

    /// The wait of a flow that rests. Its notes name the deadlines and cancellations that have come in vain since.
    pub(super) fn rest(&self) -> Option<Wait> {
        let first = *self.course.rests.first()?;
        let prospects = &self.kind.prospects;
        let rests: BTreeSet<&str> =
            self.course.rests.iter().map(|at| self.timeline.events[*at].qualified_name()).collect();
        let answers = |event: &str| rests.iter().any(|rest| prospects.answers(event, rest));
        let likely = self.way_on();
        let choices = [
            self.routes(|event| answers(event) && likely.contains(event)),
            self.routes(answers),
            self.routes(|_| true),
        ];
        let (routes, expect) = choices.into_iter().find(|(routes, _)| !routes.is_empty()).unwrap_or_default();
        let in_vain = |it: &&Examined<'_>| {
            it.delivery.at > first && prospects.giving_up.contains(it.delivery.event.qualified_name())
        };
        Some(Wait::Request {
            service: routes.first().map_or(&self.timeline.events[first].service, |route| &route.service).clone(),
            expect,
            rests_at: rests.iter().map(|rest| (*rest).to_owned()).collect(),
            routes,
            silent: self.silent.iter().filter(in_vain).map(|it| Silent::of(it, self.timeline.flow_id)).collect(),
        })
    }

    /// The wait of a flow that does not rest, if a request can answer one of its steps. Where no rests are marked, any
    /// request that takes the flow further may be the one that it waits for.
    pub(super) fn request(&self) -> Option<Wait> {
        let may_rest_unmarked = !self.has_marks() && self.timeline.ended_with.is_empty();
        let way_on = self.way_on();
        let (routes, expect) = self.routes(|event| {
            self.steps().any(|step| self.can_answer(event, step)) || may_rest_unmarked && way_on.contains(event)
        });
        let service = routes.first()?.service.clone();
        let is_overdue = self.timeline.expected.iter().any(|step| step.due_in_ms < 0);
        let silent =
            self.silent.iter().filter(|_| is_overdue).map(|it| Silent::of(it, self.timeline.flow_id)).collect();
        Some(Wait::Request { service, expect, rests_at: Vec::new(), routes, silent })
    }

    /// Whether the program marks the rests of this kind of flow, so that a flow which is at none waits for no request.
    fn has_marks(&self) -> bool {
        let is_of_kind =
            |rest: &String| self.kinds.graph.can_have(&self.kind.flow.entry, rest) || self.timeline.has(rest);
        self.kind.rests.iter().any(is_of_kind)
    }

    /// The open steps, except the one that only sets the flow's deadline.
    pub(super) fn steps(&self) -> impl Iterator<Item = &Expected> {
        self.timeline.expected.iter().filter(|step| !step.is_deadline(self.kind))
    }

    /// Whether a step may be waiting for this event from outside.
    ///
    /// Many steps accept a cancellation. Only one that is on time, and that no handler has left unanswered, may be
    /// waiting for it.
    pub(super) fn can_answer(&self, event: &str, step: &Expected) -> bool {
        let graph = &self.kinds.graph;
        if !step.expect.iter().any(|expected| graph.leads_to(event, expected)) {
            return false;
        }
        if !step.is_declared(self.kind) {
            return self.kind.prospects.undoing.contains(event);
        }
        let is_left_unanswered =
            || self.silent.iter().any(|it| graph.connects(&it.delivery.reaction.emits, &step.expect));
        !self.kind.prospects.giving_up.contains(event) || step.due_in_ms >= 0 && !is_left_unanswered()
    }

    /// The ids of the events since the flow began to give up.
    pub(super) fn since_giving_up(&self) -> BTreeSet<Uuid> {
        let gives_up = |name: &str| self.kind.setbacks.contains(name) || self.kind.prospects.giving_up.contains(name);
        let events = self.timeline.events[self.course.round..].iter().skip_while(|it| !gives_up(it.qualified_name()));
        events.flat_map(|event| event.newer_versions().iter().map(|version| version.id).chain([event.id])).collect()
    }

    /// Whether a scheduled event can only make the flow give up. One that was scheduled since it began to give up, such
    /// as the end of a notice period, is part of its way.
    pub(super) fn is_last_deadline(&self, scheduled: &Scheduled, since_giving_up: &BTreeSet<Uuid>) -> bool {
        self.kind.prospects.giving_up.contains(&scheduled.event)
            && !scheduled.caused_by.is_some_and(|cause| since_giving_up.contains(&cause))
            && !self.steps().any(|step| self.can_answer(&scheduled.event, step))
    }

    /// The requests and offered events that could still move a flow that has stalled, in words.
    pub(super) fn could_move(&self) -> Vec<String> {
        let can_give_up =
            |event: &str| self.timeline.ended_with.is_empty() && self.kind.prospects.giving_up.contains(event);
        let (routes, _) = self.routes(can_give_up);
        let way_on = self.way_on();
        let offered = self.kinds.roles.offered.iter().filter(|event| can_give_up(event) || way_on.contains(*event));
        let offered: Vec<String> = offered.cloned().collect();
        let by_request = routes.iter().map(|route| format!("a cancellation from {route}"));
        let by_operator = (!offered.is_empty()).then(|| format!("an operator, with {}", any_of(&offered)));
        by_request.chain(by_operator).collect()
    }

    /// The routes that can publish a wanted event in a flow that has begun, and those events.
    fn routes(&self, is_wanted: impl Fn(&str) -> bool) -> (Vec<Route>, Vec<String>) {
        let mut routes = Vec::new();
        let mut events = BTreeSet::new();
        for entry in &self.kinds.services {
            for action in entry.actions.iter().filter(|action| action.name != Roles::OPERATOR) {
                let requested = action.emits.iter().filter(|event| self.kind.prospects.requested.contains(*event));
                let wanted = Vec::from_iter(requested.filter(|event| is_wanted(event)).cloned());
                if !wanted.is_empty() {
                    let route = self.kinds.roles.route(&entry.service, &action.name).map(str::to_owned);
                    events.extend(wanted.iter().cloned());
                    routes.push(Route {
                        service: entry.service.clone(),
                        action: action.name.clone(),
                        route,
                        events: wanted,
                    });
                }
            }
        }
        (routes, events.into_iter().collect())
    }
}
