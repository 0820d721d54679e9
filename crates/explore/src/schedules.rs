//! Decides whether a scheduled event should still have an effect: a deadline after its wait, or a renewal after its stop. No I/O.
//!
//! Few projects declare what a deadline waits for. So each rule here needs plain evidence, and a doubtful case is only a warning.

use std::collections::BTreeSet;
use std::time::Duration;

use flows::graph::{Graph, Names};

use crate::run::{Move, Named, Run, Trigger, Waiting};

/// An event that is scheduled this far ahead may limit the life of something that runs, and not a wait.
const LIFETIME_MIN: Duration = Duration::from_hours(24);

/// A scheduled event at a standstill.
pub(crate) struct Pending<'a> {
    pub(crate) roles: &'a Graph,
    pub(crate) run: &'a Run,
    pub(crate) waiting: &'a Waiting,
}

impl<'a> Pending<'a> {
    /// The event that has ended the wait which this scheduled event limits.
    ///
    /// `declared` are the events that `explore.json` lists for it. `gives_up` says whether it leads to a setback in some interleaving, and
    /// `is_healthy` whether the flow may stand still here.
    pub(crate) fn end_of_wait(&self, declared: Option<&Names>, gives_up: bool, is_healthy: bool) -> Option<&'a Named> {
        if let Some(end) = declared.and_then(|events| self.declared_end(events)) {
            return Some(end);
        }
        let (scheduled_at, since) = self.progress()?;
        let success = since.iter().copied().find(|event| self.roles.is_success(&event.name));
        let last_goal = || self.last_goal(scheduled_at, &since).filter(|_| is_healthy && declared.is_none());
        success.or_else(last_goal).filter(|_| gives_up)
    }

    /// A listed event about its key. One with an unrelated key, such as a payment's id, counts if the flow has only this one such wait.
    fn declared_end(&self, declared: &Names) -> Option<&'a Named> {
        let scheduled_at = self.scheduled_at()?;
        let deadline = &self.waiting.event;
        let is_listed = |event: &&Named| declared.contains(&event.name);
        let mut scheduled = self.run.moves.iter().flat_map(|step| &step.scheduled);
        let is_only_wait = scheduled.all(|other| other.name != deadline.name || other == deadline);
        let later = self.run.moves[scheduled_at + 1..].iter().flat_map(|step| &step.published);
        let unrelated = later.filter(|event| is_only_wait && !deadline.covers(event));
        // After a setback the deadline may still have to undo a step, unless the setback itself is listed.
        let counts = |event: &&Named| self.progress().is_some() || self.roles.setbacks.contains(&event.name);
        self.events_since_cause(scheduled_at).chain(unrelated).filter(counts).find(is_listed)
    }

    /// The last event that may have ended its wait, where nothing shows whether it has.
    ///
    /// `cancelled_by` are the events with which its service cancels it in other interleavings. Unless it `may_be_deadline` or a request has
    /// come since, it is a timer that the flow waits for.
    pub(crate) fn possible_end(&self, cancelled_by: Option<&Names>, may_be_deadline: bool) -> Option<&'a Named> {
        let (scheduled_at, since) = self.progress()?;
        let has_request = self.run.moves[scheduled_at + 1..].iter().any(|it| matches!(it.trigger, Trigger::Input(_)));
        let last = since.into_iter().rfind(|event| cancelled_by.is_none_or(|events| events.contains(&event.name)));
        last.filter(|_| may_be_deadline || has_request)
    }

    fn scheduled_at(&self) -> Option<usize> {
        self.run.moves.iter().rposition(|step| step.scheduled.contains(&self.waiting.event))
    }

    /// The step that scheduled it, and the events since. None after a setback, when the deadline may be what undoes a step.
    fn progress(&self) -> Option<(usize, Vec<&'a Named>)> {
        let scheduled_at = self.scheduled_at()?;
        let since = Vec::from_iter(self.events_since_cause(scheduled_at));
        let is_set_back = since.iter().any(|event| self.roles.setbacks.contains(&event.name));
        (!is_set_back).then_some((scheduled_at, since))
    }

    /// The events about its key since the event that it was scheduled for, without those of the step that scheduled it.
    fn events_since_cause(&self, scheduled_at: usize) -> impl Iterator<Item = &'a Named> {
        let moves = &self.run.moves;
        let cause = moves[scheduled_at].consumed();
        let caused_at =
            cause.and_then(|cause| moves[..scheduled_at].iter().rposition(|it| it.published.contains(cause)));
        let later = moves.iter().enumerate().skip(caused_at.unwrap_or(scheduled_at) + 1);
        let events = later.filter(move |(index, _)| *index != scheduled_at).flat_map(|(_, step)| &step.published);
        events.filter(|event| self.is_about_key(event))
    }

    /// The event with which its service has taken the flow as far as it goes, as when an environment is ready.
    fn last_goal(&self, scheduled_at: usize, since: &[&'a Named]) -> Option<&'a Named> {
        let scheduled = self.run.waiting.iter().map(|waiting| &waiting.event).filter(|event| self.is_about_key(event));
        let reached = BTreeSet::from_iter(since.iter().copied().chain(scheduled).map(|event| event.name.as_str()));
        let is_limit_of_wait = self.waiting.due_in + Duration::from_mins(1) < LIFETIME_MIN;
        let mut own = self.later_steps_of_service(scheduled_at).flat_map(|step| &step.published);
        let last = own.rfind(|event| self.is_about_key(event));
        last.filter(|_| is_limit_of_wait && !self.roles.has_way_ahead(&reached))
    }

    /// The event that should have stopped this recurring event. `stopping_inputs` are the requests that stop it in some interleaving.
    pub(crate) fn stop(&self, stopping_inputs: &BTreeSet<usize>) -> Option<&'a Named> {
        let moves = &self.run.moves;
        let begun_at = moves.iter().position(|step| step.scheduled.contains(&self.waiting.event))?;
        let stops = |(index, event): &(usize, &Named)| {
            // A renewal that a success has begun is what the flow was for.
            let ends_flow = self.roles.ends.contains(&event.name)
                && (*index > begun_at && !self.may_begin_renewal(event) || !self.roles.is_success(&event.name));
            let undoes_beginning = moves[begun_at].published.iter().any(|effect| {
                self.roles.effects.get(&effect.name).is_some_and(|undo| undo.as_ref() == Some(&event.name))
            });
            self.is_about_key(event) && (ends_flow || undoes_beginning)
        };
        let events =
            moves.iter().enumerate().flat_map(|(index, it)| it.published.iter().map(move |event| (index, event)));
        if let Some((stopped_at, stop)) = events.rev().find(stops) {
            let mut later = moves[stopped_at + 1..].iter().flat_map(|step| &step.published);
            let is_reopened = later.any(|it| self.roles.after_end.contains(&it.name) && self.may_begin_renewal(it));
            return (!is_reopened).then_some(stop);
        }
        let own_round = Trigger::Due(self.waiting.event.name.clone());
        let last_impulse = moves.iter().rfind(|step| step.consumed().is_none() && step.trigger != own_round)?;
        let is_stop = matches!(last_impulse.trigger, Trigger::Input(input) if stopping_inputs.contains(&input));
        last_impulse.published.first().filter(|_| is_stop)
    }

    fn may_begin_renewal(&self, event: &Named) -> bool {
        self.roles.following([event.name.as_str()]).contains(self.waiting.event.name.as_str())
    }

    fn later_steps_of_service(&self, scheduled_at: usize) -> impl DoubleEndedIterator<Item = &'a Move> + use<'a> {
        let service = self.run.moves[scheduled_at].service;
        self.run.moves[scheduled_at + 1..].iter().filter(move |step| step.service == service)
    }

    fn is_about_key(&self, event: &Named) -> bool {
        event.covers(&self.waiting.event)
    }
}

#[cfg(test)]
mod tests;
