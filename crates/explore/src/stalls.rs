//! Tells a flow that has stalled from one that waits. No I/O.
//!
//! A deadline or a cancellation ends a stalled flow cleanly, which hides a join that never fires. So each *standstill* is judged: a
//! point at which every event is handled, and only a request or a scheduled event can still come. The roles of the events say much
//! about it. Where they say nothing, another interleaving with the same requests and call results may get further.

use std::collections::BTreeSet;

use capture::Services;
use flows::TimelineEvent;
use flows::graph::Graph;
use project::catalogue::Catalogue;
use sagamesh_contracts::Roles;
use sagamesh_contracts::catalogue::Reaction;
use sagamesh_contracts::flow::Step;
use sandbox::judge::{self, Judged, Trial};

use crate::run::{Named, Run, Trigger, includes};

pub(crate) const STALLS: &str =
    "it stalls here: every event is handled, and only a deadline or a further request ends the flow";

/// Why nothing happens at a standstill.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Reading {
    /// Every flow has ended.
    Ended,
    /// Every open flow rests until someone outside acts.
    Rests,
    /// A scheduled event takes the flow further, such as a retry.
    AwaitsSchedule,
    /// The flow is between two rounds.
    AwaitsRenewal,
    /// A request or another service takes the flow further, or its deadline is meant to.
    AwaitsOthers,
    /// The roles show that the flow should have gone on. These are its problems.
    Stalled(Vec<String>),
    /// The flow has marks for where it rests, and this is no such place. But a request could still take it further.
    Unmarked,
    /// Nothing says whether the flow may stand still here.
    Unknown,
}

pub(crate) struct Standstill<'a> {
    pub(crate) catalogue: &'a Catalogue,
    pub(crate) roles: &'a Graph,
    pub(crate) running: &'a Services,
    pub(crate) trial: Trial<'a>,
    pub(crate) run: &'a Run,
    /// The run, continued in each way to the next standstill.
    pub(crate) sequels: &'a [&'a Run],
    /// Whether a request or a scheduled event could not be followed to the next standstill.
    pub(crate) has_unknown_sequel: bool,
}

impl Standstill<'_> {
    pub(crate) fn read(&self) -> Reading {
        let open = Vec::from_iter(self.trial.flows.iter().filter(|flow| self.has_to_move(flow)));
        if open.is_empty() && !self.trial.flows.is_empty() {
            let rests = self.trial.flows.iter().any(|flow| !flow.ending.rests_at.is_empty());
            return if rests { Reading::Rests } else { Reading::Ended };
        }
        if self.run.waiting.iter().any(|waiting| self.roles.recurring.contains(&waiting.event.name)) {
            return Reading::AwaitsRenewal;
        }
        if self.has_unknown_sequel || self.is_moved_on(|trigger| matches!(trigger, Trigger::Due(_))) {
            return Reading::AwaitsSchedule;
        }
        if self.trial.awaits_team {
            return Reading::Unknown;
        }
        let scheduled = Vec::from_iter(self.run.moves.iter().flat_map(|it| &it.scheduled).map(|it| it.name.as_str()));
        let is_unaided = |flow: &&Judged<'_>| flow.kind.runs_unaided(self.catalogue, self.running, &scheduled);
        let stalled = Vec::from_iter(open.iter().copied().filter(is_unaided).filter(|flow| self.has_stalled(flow)));
        if !stalled.is_empty() {
            return stall_of(&stalled);
        }
        let are_all_unaided = !open.is_empty() && open.iter().all(is_unaided);
        if are_all_unaided || self.has_grace_period() || self.is_moved_on(|it| matches!(it, Trigger::Input(_))) {
            return Reading::AwaitsOthers;
        }
        let marked = Vec::from_iter(open.into_iter().filter(|flow| self.roles.may_rest(&flow.kind.declaration.entry)));
        if marked.is_empty() || depends_on_absent_service(self.catalogue, self.running, self.run) {
            Reading::Unknown
        } else if self.roles.has_way_ahead(&self.run.names()) || marked.len() < self.trial.flows.len() {
            Reading::Unmarked
        } else {
            stall_of(&marked)
        }
    }

    /// Whether a flow is open, does not rest, and does not wait for a flow that it has started.
    fn has_to_move(&self, flow: &Judged<'_>) -> bool {
        self.trial.lacks_end(flow) && flow.ending.rests_at.is_empty() && !self.trial.has_open_descendant(flow)
    }

    /// Whether something that can come next takes the flow further, and does not only give it up.
    fn is_moved_on(&self, is_of_interest: impl Fn(&Trigger) -> bool) -> bool {
        self.sequels.iter().any(|sequel| {
            let Some((first, reactions)) = sequel.since(self.run).split_first() else { return false };
            let names = Vec::from_iter(sequel.since(self.run).iter().flat_map(|it| &it.published).map(|it| &it.name));
            let is_answered = reactions.iter().any(|step| !step.published.is_empty() || !step.scheduled.is_empty());
            let succeeds = names.iter().any(|name| self.roles.is_success(name) || self.roles.rests.contains(*name));
            let is_set_back = names.iter().any(|name| self.roles.setbacks.contains(*name));
            // A request may only be noted, as the first of two approvals is.
            let counts = is_answered || matches!(first.trigger, Trigger::Input(_));
            // The end of a waiting period starts a check, which happens to refuse this flow and may accept another.
            let answers = reactions.iter().flat_map(|step| &step.published).map(|event| &event.name);
            let had_chance = matches!(first.trigger, Trigger::Due(_))
                && answers
                    .take_while(|it| !self.roles.setbacks.contains(*it))
                    .any(|it| self.roles.may_succeed_after(it));
            is_of_interest(&first.trigger) && counts && (succeeds || had_chance || !is_set_back)
        })
    }

    /// Judges a flow that subscribers alone can lead to its success.
    fn has_stalled(&self, flow: &Judged<'_>) -> bool {
        let declaration = &flow.kind.declaration;
        let mut captured_ends = self.trial.as_captured(flow).into_iter().flat_map(|it| &it.timeline.ended_with);
        let has_succeeded = captured_ends.any(|end| !self.roles.setbacks.contains(end));
        // A capture that did not succeed may be of a participant that never answers, which is what the deadline is for.
        let can_end = |service: &str| declaration.terminal.iter().any(|end| Roles::owner(end) == service);
        let spans_flow = |step: &Step| {
            step.after == declaration.entry && step.expect.iter().all(|event| declaration.terminal.contains(event))
        };
        if declaration.steps.iter().all(spans_flow) {
            let all_have_answered = self.silent_services(flow).into_iter().all(can_end);
            return (has_succeeded || all_have_answered) && !self.has_grace_period();
        }
        let next_due_in = self.run.waiting.iter().map(|waiting| waiting.due_in).min();
        let is_late = flow.open_steps().any(|open| {
            let mut steps =
                declaration.steps.iter().filter(|it| it.expect == open.expect && open.because_of.contains(&it.after));
            steps.any(|step| next_due_in.is_none_or(|due_in| step.within < due_in))
        });
        if has_succeeded {
            is_late || !flow.timeline.events.iter().any(|event| self.roles.setbacks.contains(event.qualified_name()))
        } else {
            is_late && flow.open_steps().all(|open| can_end(&open.owner))
        }
    }

    /// Whether a handler has scheduled an event after a setback, and so lets the flow wait on purpose.
    fn has_grace_period(&self) -> bool {
        let since_setback = self.run.published().skip_while(|event| !self.roles.setbacks.contains(&event.name));
        let since_setback = BTreeSet::from_iter(since_setback);
        let mut answers = self.run.moves.iter().filter(|it| it.consumed().is_some_and(|it| since_setback.contains(it)));
        answers.any(|step| step.scheduled.iter().any(|event| self.run.is_waiting_for(&event.name)))
    }

    /// The services with a subscriber that got an event on the way to success, and published nothing.
    fn silent_services(&self, flow: &Judged<'_>) -> Vec<&str> {
        let events = &flow.timeline.events;
        let is_silent = |reaction: &Reaction| {
            let is_answered = |asked: &TimelineEvent| {
                let is_asked = |id| id == asked.id || asked.twins.iter().any(|version| version.id == id);
                events.iter().any(|it| it.caused_by.is_some_and(is_asked) && it.publisher == reaction.subscriber)
            };
            reaction.emits.iter().any(|event| flow.kind.needed.contains(event))
                && !events.iter().filter(|event| event.qualified_name() == reaction.on).all(is_answered)
        };
        let services = self.catalogue.services.iter().filter(|entry| entry.reactions.iter().any(is_silent));
        services.map(|entry| entry.service.as_str()).collect()
    }
}

fn stall_of(flows: &[&Judged<'_>]) -> Reading {
    let problems =
        |flow: &&Judged<'_>| flow.named([STALLS.to_owned()].into_iter().chain(flow.open_steps().map(judge::owed)));
    Reading::Stalled(flows.iter().flat_map(problems).collect())
}

/// Whether a service that does not run might have answered one of the run's events.
pub(crate) fn depends_on_absent_service(catalogue: &Catalogue, running: &Services, run: &Run) -> bool {
    let published = run.names();
    let absent = catalogue.services.iter().filter(|entry| !running.contains_key(&entry.service));
    absent.flat_map(|entry| &entry.reactions).any(|it| !it.emits.is_empty() && published.contains(it.on.as_str()))
}

/// The evidence of another interleaving that a standstill is a stall.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Overtaken {
    /// Whether the other interleaving got to a point that the flow is plainly meant to reach.
    pub(crate) is_certain: bool,
    pub(crate) problem: String,
}

/// Compares a standstill with one of another interleaving. If that had the same requests and call results, has all the events of this one,
/// and has more, this one has probably missed something.
pub(crate) fn overtaken(
    roles: &Graph,
    (run, reading): (&Run, &Reading),
    (other, its_reading): (&Run, &Reading),
) -> Option<Overtaken> {
    let is_open = !matches!(reading, Reading::Ended | Reading::Rests | Reading::AwaitsSchedule | Reading::Stalled(_));
    let is_comparable = || {
        run.impulses() == other.impulses()
            && includes(&other.calls(), &run.calls())
            && includes(&other.counts(), &run.counts())
    };
    if !is_open || !is_comparable() {
        return None;
    }
    let mut own = run.counts();
    let is_extra = |event: &&Named| match own.get_mut(event.name.as_str()) {
        Some(count @ 1..) => {
            *count -= 1;
            false
        }
        _ => true,
    };
    let extra = Vec::from_iter(other.published().filter(is_extra));
    let mut scheduled = other.waiting.iter().map(|waiting| &waiting.event);
    let renewal = scheduled.find(|it| roles.recurring.contains(&it.name) && !run.is_waiting_for(&it.name));
    let last = extra.last().copied().or(renewal)?;

    let has_cancelled_deadline = run.waiting.iter().any(|waiting| !other.is_waiting_for(&waiting.event.name));
    let has_arrived = matches!(its_reading, Reading::Ended | Reading::Rests) || has_cancelled_deadline;
    let is_certain = renewal.is_some() || has_arrived && *reading != Reading::AwaitsOthers;
    let problem = format!("another interleaving with the same requests and call results goes on to {}", last.shown());
    (is_certain || is_beginning_of(run, other)).then_some(Overtaken { is_certain, problem })
}

/// Whether `other` only adds events at the end of each service's steps. One in between is an optional event, not a missed step.
fn is_beginning_of(run: &Run, other: &Run) -> bool {
    let mut own = run.counts();
    let mut has_gone_further = BTreeSet::new();
    for step in &other.moves {
        let mut has_extra_event = false;
        for event in &step.published {
            match own.get_mut(event.name.as_str()) {
                Some(1..) if has_gone_further.contains(&step.service) => return false,
                Some(count @ 1..) => *count -= 1,
                _ => has_extra_event = true,
            }
        }
        if has_extra_event {
            has_gone_further.insert(step.service);
        }
    }
    true
}

#[cfg(test)]
mod tests;
