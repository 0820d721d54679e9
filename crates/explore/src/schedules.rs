//! Decides whether a scheduled event should still have an effect: a deadline after its wait, or a renewal after its stop. No I/O.
//!
//! Nothing declares what a deadline waits for. So each rule here needs plain evidence, and a doubtful case is not reported.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::roles::EventRoles;
use crate::run::{Move, Named, Run, Trigger, Waiting};

/// An event that is scheduled this far ahead may limit the life of something that runs, and not a wait.
const LIFETIME_MIN: Duration = Duration::from_hours(24);

/// A scheduled event at a standstill.
pub(crate) struct Pending<'a> {
    pub(crate) roles: &'a EventRoles,
    pub(crate) run: &'a Run,
    pub(crate) waiting: &'a Waiting,
}

impl<'a> Pending<'a> {
    /// The event that has ended the wait which this scheduled event limits.
    ///
    /// `gives_up` says whether it leads to a setback in some order, and `is_healthy` whether the flow may stand still here.
    pub(crate) fn end_of_wait(&self, gives_up: bool, is_healthy: bool) -> Option<&'a Named> {
        let scheduled_at = self.run.moves.iter().rposition(|step| step.scheduled.contains(&self.waiting.event))?;
        let since = Vec::from_iter(self.events_since_cause(scheduled_at));
        if since.iter().any(|event| self.roles.setbacks.contains(&event.name)) {
            return None;
        }
        let success = since.iter().copied().find(|event| self.roles.is_success(&event.name));
        let last_goal = || self.last_goal(scheduled_at, &since).filter(|_| is_healthy);
        success.or_else(last_goal).filter(|_| gives_up).or_else(|| self.answer_by_name(scheduled_at))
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

    /// The answer to a question that has the deadline's name, as `ApprovalRequested` has that of `ApprovalExpired`, once the service
    /// has gone on to something else.
    fn answer_by_name(&self, scheduled_at: usize) -> Option<&'a Named> {
        let topic = words(&self.waiting.event.name).next()?;
        let is_on_topic = |event: &Named| words(&event.name).any(|word| word == topic);
        let is_of_whole_flow = self.roles.entries.iter().any(|entry| words(entry).any(|word| word == topic));
        let question = self.run.moves[scheduled_at].published.iter().find(|event| is_on_topic(event))?;
        let is_requested = |event: &Named| {
            let mut requests = self.run.moves.iter().filter(|step| matches!(step.trigger, Trigger::Input(_)));
            requests.any(|step| step.published.contains(event))
        };
        let is_answer = |event: &Named| {
            let fits = is_on_topic(event) || self.roles.rests.contains(&question.name) && is_requested(event);
            fits && event.key == question.key && event != question && !self.roles.rests.contains(&event.name)
        };
        let mut later = self.later_steps_of_service(scheduled_at).filter(|step| !step.published.is_empty());
        let answering = later.find(|step| step.consumed().is_some_and(is_answer))?;
        let asks_again = answering.published.iter().chain(later.flat_map(|step| &step.published)).any(is_on_topic);
        answering.consumed().filter(|_| !is_of_whole_flow && !asks_again)
    }

    /// The event that should have stopped this recurring event. `stopping_inputs` are the requests that stop it in some order.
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

    /// Whether an event has the key of the scheduled one, or that of the whole to which its key belongs.
    fn is_about_key(&self, event: &Named) -> bool {
        let rest = self.waiting.event.key.strip_prefix(&event.key);
        rest.is_some_and(|rest| !rest.starts_with(char::is_alphanumeric))
    }
}

/// The words of an event's name, without its domain.
fn words(name: &str) -> impl Iterator<Item = &str> {
    name.split_once('.').map_or(name, |(_, event)| event).split('_')
}

#[cfg(test)]
mod tests;
