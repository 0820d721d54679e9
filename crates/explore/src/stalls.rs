//! Tells a flow that has stalled from one that waits. No I/O.
//!
//! A deadline or a cancellation ends a stalled flow cleanly, which hides a join that never fires. So the flow is also explored without
//! them, if its catalogue shows that it needs neither them nor anything else from outside in order to succeed.

use std::time::Duration;

use contracts::Roles;
use contracts::catalogue::Reaction;
use contracts::flow::Step;
use flows::TimelineEvent;
use project::catalogue::Catalogue;
use replay::{Flow, Services, StoredEvent};
use sandbox::judge::{self, Judge, Judged, Trial, is_setback};

const STALLS: &str = "it stalls here: every event is handled, and only a deadline or a further request ends the flow";

/// Whether subscribers alone lead the captured flow to its success, or one that it has started.
pub(crate) fn runs_unaided(captured: &Flow, judge: &Judge, running: &Services) -> bool {
    judge.flows(captured).iter().any(|flow| flow.kind.runs_unaided(&judge.catalogue, running))
}

/// An undisturbed run in which nothing more happens.
pub(crate) struct Standstill<'a> {
    pub(crate) catalogue: &'a Catalogue,
    pub(crate) running: &'a Services,
    pub(crate) trial: Trial<'a>,
    /// The scheduled events.
    pub(crate) waiting: &'a [&'a StoredEvent],
    /// The time after which the first of them is due.
    pub(crate) due_in: Option<Duration>,
}

impl Standstill<'_> {
    /// The problems of each flow that has stalled.
    pub(crate) fn problems(&self) -> Vec<String> {
        let stalled = self.trial.flows.iter().filter(|flow| self.should_move(flow) && self.has_stalled(flow));
        let problems =
            |flow: &Judged<'_>| flow.named([STALLS.to_owned()].into_iter().chain(flow.open_steps().map(judge::owed)));
        stalled.flat_map(problems).collect()
    }

    /// Whether a flow is open, and waits neither for someone outside nor for a scheduled event on its way to success.
    fn should_move(&self, flow: &Judged<'_>) -> bool {
        let is_needed = |event: &&StoredEvent| flow.kind.needed.contains(&event.metadata().event_type.qualified_name());
        self.trial.lacks_end(flow)
            && flow.kind.runs_unaided(self.catalogue, self.running)
            && !self.trial.waits(flow)
            && !self.waiting.iter().any(is_needed)
    }

    fn has_stalled(&self, flow: &Judged<'_>) -> bool {
        let declaration = &flow.kind.declaration;
        let mut captured_ends = self.trial.as_captured(flow).into_iter().flat_map(|it| &it.timeline.ended_with);
        let has_succeeded = captured_ends.any(|end| !is_setback(end, self.catalogue));
        // A capture that did not succeed may be of a participant that never answers, which is what the deadline is for.
        let can_end = |service: &str| declaration.terminal.iter().any(|end| Roles::owner(end) == service);
        let spans_flow = |step: &Step| {
            step.after == declaration.entry && step.expect.iter().all(|event| declaration.terminal.contains(event))
        };
        if declaration.steps.iter().all(spans_flow) {
            let all_have_answered = self.silent_services(flow).into_iter().all(can_end);
            return (has_succeeded || all_have_answered) && !self.has_grace_period(flow);
        }
        let is_late = flow.open_steps().any(|open| {
            let mut steps =
                declaration.steps.iter().filter(|it| it.expect == open.expect && open.because_of.contains(&it.after));
            steps.any(|step| self.due_in.is_none_or(|due_in| step.within < due_in))
        });
        if has_succeeded {
            is_late || !flow.timeline.facts.iter().any(|event| is_setback(event.qualified_name(), self.catalogue))
        } else {
            is_late && flow.open_steps().all(|open| can_end(&open.owner))
        }
    }

    /// Whether a handler has scheduled an event after a setback, and so lets the flow wait on purpose.
    fn has_grace_period(&self, flow: &Judged<'_>) -> bool {
        let events = flow.timeline.facts.iter();
        let mut since_setback = events.skip_while(|event| !is_setback(event.qualified_name(), self.catalogue));
        since_setback.any(|cause| self.waiting.iter().any(|event| event.metadata().causation_id == Some(cause.id)))
    }

    /// The services with a subscriber that got an event on the way to success, and published nothing.
    fn silent_services(&self, flow: &Judged<'_>) -> Vec<&str> {
        let events = &flow.timeline.facts;
        let is_silent = |reaction: &Reaction| {
            let is_answered = |asked: &TimelineEvent| {
                let is_asked = |id| id == asked.id || asked.twins.iter().any(|version| version.id == id);
                events.iter().any(|it| it.caused_by.is_some_and(is_asked) && it.speaker == reaction.subscriber)
            };
            reaction.emits.iter().any(|event| flow.kind.needed.contains(event))
                && !events.iter().filter(|event| event.qualified_name() == reaction.on).all(is_answered)
        };
        let services = self.catalogue.services.iter().filter(|entry| entry.reactions.iter().any(is_silent));
        services.map(|entry| entry.service.as_str()).collect()
    }
}
