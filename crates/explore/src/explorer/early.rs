//! Finds a request that is accepted too early, and lost: a webhook that overtakes the subscriber which prepares for it.
//!
//! A sender repeats only what is refused. So each request that takes a flow on from a standstill is also sent at every earlier point
//! since the previous request. It is lost if it is accepted there, and the flow then comes to that same standstill.

use std::collections::{BTreeMap, HashSet};

use capture::StoredEvent;

use super::standstills::{Point, Standstills};
use super::waits::Stalls;
use super::{Explorer, Halt};
use crate::checklist::{Check, Coverage};
use crate::finding::Finding;
use crate::run::{Named, Run};
use crate::search::System;
use crate::settings::{FILE, declaration};
use crate::steps::{Action, Step};

/// The result of sending a request early.
enum Fate {
    /// It was refused, or has counted.
    Safe,
    /// An interleaving that fails, with its problems.
    Failed(Halt, Vec<String>),
    /// It had no effect, which may be meant.
    Doubtful(Box<Finding>),
}

impl Explorer<'_> {
    /// Notes a lost request as the failure of `stalls`, and returns a finding for each doubtful one.
    pub(crate) async fn find_lost_requests(
        &mut self,
        standstills: &Standstills,
        stalls: &mut Stalls,
        coverage: &mut Coverage,
    ) -> anyhow::Result<Vec<Finding>> {
        let mut doubts = BTreeMap::new();
        let mut tried = HashSet::new();
        for (point, timely) in standstills.nodes.iter().flat_map(|it| it.sequels.iter().map(|next| (&it.point, next))) {
            let path = &point.halt.path;
            let (request, _) = timely.halt.path[path.len()];
            if !self.is_request(request) {
                continue;
            }
            let last_impulse = point.run.moves.iter().rposition(|step| step.consumed().is_none()).unwrap_or_default();
            for early in self.halts_along(path).into_iter().take(path.len()).skip(last_impulse + 1) {
                let attempt = (request, early.state.clone(), point.run.counts(), timely.run.counts());
                if !self.steps(&early.state).contains(&request) || !tried.insert(attempt) {
                    continue;
                }
                match self.send_early(request, early, point, timely).await? {
                    Fate::Safe => {}
                    Fate::Doubtful(finding) => drop(doubts.entry(request).or_insert(*finding)),
                    Fate::Failed(halt, problems) => {
                        coverage.found(Check::Stalls, true);
                        stalls.failure.get_or_insert((halt, problems));
                        return Ok(Vec::new());
                    }
                }
            }
        }
        Ok(doubts.into_values().collect())
    }

    /// Sends a request at `halt`, which is on the way to `standstill`. Sent at that standstill, it leads to `timely`.
    async fn send_early(
        &mut self,
        request: Step,
        mut halt: Halt,
        standstill: &Point,
        timely: &Point,
    ) -> anyhow::Result<Fate> {
        let sent_at = halt.path.len();
        if !self.advance(&mut halt, (request, 0)).await? {
            return Ok(Fate::Safe);
        }
        let is_silent = self.along(&halt.path)[sent_at].published.is_empty();
        if !self.deliver_all(&mut halt).await? {
            // The search goes on only from a request that publishes, and has reported the failures after that.
            let problems = self.failed_steps(&halt.state);
            return Ok(if is_silent && !problems.is_empty() { Fate::Failed(halt, problems) } else { Fate::Safe });
        }
        let early = self.point(halt);
        let Some(missed) = missed_event(&early.run, sent_at, &standstill.run, &timely.run) else {
            return Ok(Fate::Safe);
        };
        let event = Named::of(&self.executor.steps.events_of(request)[0]);
        let taker = self.taker(request);
        let loss = format!("{taker} accepts a request that comes early, and the flow never gets to {}", missed.shown());
        let overtaken = Vec::from_iter(early.run.moves[sent_at + 1..].iter().flat_map(|step| &step.published));
        // A request to try again rightly does nothing before the failure.
        let answers_setback = overtaken.iter().any(|event| self.checks.roles.setbacks.contains(&event.name));
        let is_plain = is_silent && !answers_setback && self.is_plainly_dropped(&early.halt, sent_at);
        let line = |events: &[&str]| declaration("answers", &event.name, events);
        let otherwise = overtaken.last().map(|last| {
            format!("; if nobody can send it before {}, add {} to {FILE}", last.shown(), line(&[&last.name]))
        });
        let remedy =
            format!("refuse it, so that it is sent again, or keep it for later{}", otherwise.unwrap_or_default());
        if is_plain || self.checks.answers.contains_key(&event.name) {
            return Ok(Fate::Failed(early.halt, vec![loss, remedy]));
        }
        let problem = format!("cannot tell whether this is meant: {loss}");
        let remedy = format!("{remedy}; with {} this interleaving fails", line(&[]));
        let finding = self.finding_at(Check::Stalls, problem, remedy, &early.halt);
        Ok(Fate::Doubtful(Box::new(Finding { is_certain: false, ..finding })))
    }

    /// Whether a step is a request to a service that runs. A timer that finds nothing to do just ticks again.
    fn is_request(&self, step: Step) -> bool {
        let event = &self.executor.steps.events_of(step)[0];
        let (service, name) = self.executor.steps.taker(step);
        matches!(step.action, Action::Input(_))
            && self.executor.runner.services.contains_key(service)
            && !self.timers_of(service).any(|timer| timer == name)
            && !event.is_act_record()
            && !event.is_scheduled()
    }

    /// Whether the sender of a request that published nothing was told of a success, and no timer can still act on its rows.
    fn is_plainly_dropped(&self, halt: &Halt, sent_at: usize) -> bool {
        let Some(outcome) = &self.along(&halt.path)[sent_at].outcome else { return false };
        let has_left_rows = outcome.changed.iter().any(|table| !table.starts_with("mesh."));
        let has_timer = self.timers_of(&outcome.task.service).next().is_some();
        self.is_recorded(&outcome.task.events[0]) && !(has_left_rows && has_timer)
    }

    /// Whether the capture has the request of this event. Otherwise a service's own `Replay` redoes it, which gives no status.
    fn is_recorded(&self, event: &StoredEvent) -> bool {
        let ids = [event.id(), event.occurrence()].map(|id| id.to_string());
        let requests = self.captured.sections(event.service()).requests;
        requests.iter().any(|request| ids.iter().any(|id| request["mesh.event"] == *id))
    }

    fn timers_of(&self, service: &str) -> impl Iterator<Item = &String> {
        self.executor.runner.services.get(service).into_iter().flatten().flat_map(|description| &description.timers)
    }
}

/// The first event that a timely request leads to and an early one does not, if the early one has changed nothing in the flow's course.
fn missed_event<'a>(early: &Run, sent_at: usize, standstill: &Run, timely: &'a Run) -> Option<&'a Named> {
    let mut others = early.clone();
    let request = others.moves.remove(sent_at);
    let is_postponed = early.waiting.iter().any(|waiting| !standstill.is_waiting_for(&waiting.event.name));
    let mut expected = timely.since(standstill).iter().flat_map(|step| &step.published);
    let begins_alike = request.published.iter().all(|event| expected.next().is_some_and(|it| it.name == event.name));
    expected.next().filter(|_| begins_alike && !is_postponed && others.counts() == standstill.counts())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::sample;

    #[test]
    fn an_early_request_is_lost_only_if_the_flow_goes_on_as_if_it_had_not_come() {
        let standstill = sample("request > placed, placed > opened");
        let timely = sample("request > placed, placed > opened, request > paid, paid > done");
        for (early, expected) in [
            ("request >, placed > opened", Some("shop.paid")),
            ("request > paid, paid >, placed > opened", Some("shop.done")),
            ("request >, placed > opened paid, paid > done", None),
            ("request > paid, paid >, placed > done", None),
            ("request > +retry, placed > opened", None),
            ("request > unmatched, placed > opened", None),
        ] {
            let run = sample(&format!("request > placed, {early}"));
            let missed = missed_event(&run, 1, &standstill, &timely);
            assert_eq!(missed.map(|event| event.name.as_str()), expected, "{early}");
        }
    }
}
