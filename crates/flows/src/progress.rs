//! Compares a flow's events with its declaration, to find its open steps and the undos that it owes.

use std::collections::BTreeSet;

use envelope::Timestamp;
use sagamesh_contracts::flow::Step;
use serde::Serialize;
use uuid::Uuid;

use super::course::Course;
use super::kinds::{FlowKind, openers};
use super::lineage::Lineage;
use super::matching::{Matching, Part, Rule};
use super::timeline_event::TimelineEvent;

/// A step that is open: one of `expect` is owed, for one or more of its [parts](crate::Parts).
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Expected {
    /// Any of these settles it, `<domain>.<event>`.
    pub expect: Vec<String>,
    /// The events that opened it.
    pub because_of: Vec<String>,
    /// The service that owes it.
    pub owner: String,
    /// Until it is due, in milliseconds; negative when it is late.
    pub due_in_ms: i64,
}

impl Expected {
    /// Matches its parts again. `ends` are the flow's terminal events.
    pub(crate) fn matching<'a>(&'a self, lineage: &'a Lineage<'a>, ends: &'a [String]) -> Matching<'a> {
        let opener = |at: usize| self.because_of.get(at).map(String::as_str);
        let after = opener(0).unwrap_or_default();
        let given = opener(1);
        Matching::new(lineage, Rule { after, given, expect: &self.expect, owner: &self.owner, ends })
    }

    /// Whether a step of the flow's declaration has opened it, and not only an `undone_by`.
    pub(crate) fn is_declared(&self, kind: &FlowKind) -> bool {
        kind.flow.steps.iter().any(|step| step.expect == self.expect && openers(step).eq(&self.because_of))
    }

    /// Whether it spans the whole flow, and so only sets its deadline.
    pub(crate) fn is_deadline(&self, kind: &FlowKind) -> bool {
        self.because_of == [kind.flow.entry.as_str()] && self.expect.iter().all(|event| kind.is_terminal(event))
    }
}

/// A flow at one moment.
pub(crate) struct Progress<'a> {
    pub(crate) kind: &'a FlowKind,
    pub(crate) course: &'a Course,
    pub(crate) flow_id: Uuid,
    pub(crate) events: &'a [TimelineEvent],
    pub(crate) now: Timestamp,
}

impl Progress<'_> {
    /// The open steps, most urgent first.
    ///
    /// `scheduled` has the stream sequences of the events that were scheduled. `started` has the names of the events
    /// with which the flow has started others; they answer its steps.
    pub(crate) fn open_steps(&self, scheduled: &BTreeSet<u64>, started: &BTreeSet<String>) -> Vec<Expected> {
        // The end of an earlier round answers no step of a flow that is reopened.
        let from = if self.course.ends.is_empty() { self.course.round } else { 0 };
        let lineage = Lineage::new(self.flow_id, &self.events[from..]);
        let unanswered = self.kind.flow.steps.iter().filter(|step| step.expect.iter().all(|it| !started.contains(it)));
        let mut expected: Vec<Expected> = unanswered.filter_map(|step| self.open(step, &lineage, scheduled)).collect();
        // The declared steps say who is to act, and by when. An effect that they have left in place still has to be
        // undone.
        if expected.is_empty() && self.course.has_failed_end(self.kind) {
            expected = self.undos();
        }
        expected.sort_by_key(|step| step.due_in_ms);
        expected
    }

    /// The effects that are not undone, each as a step from the first setback that calls for its undo.
    pub(crate) fn undos(&self) -> Vec<Expected> {
        let lineage = Lineage::new(self.flow_id, &self.events[self.course.since_success..]);
        let none = BTreeSet::new();
        let owed = |steps: &Vec<Step>| {
            let step = steps.iter().find(|step| has_openers(step, &lineage))?;
            // A setback that occurs for each part must not multiply the undos, so each effect also has to lack its own.
            self.open(&Step { given: None, ..step.clone() }, &lineage, &none)?;
            let mut undo = self.open(step, &lineage, &none)?;
            // The time of an undo does not run while the flow rests, for example until a provider confirms a refund.
            let last_answer = self.course.last_answer.map(|at| self.events[at].time);
            if let Some(since) = if self.course.rests.is_empty() { last_answer } else { Some(self.now) } {
                undo.due_in_ms = undo.due_in_ms.max(self.due_in_ms(step, since.unix_millis()));
            }
            Some(undo)
        };
        self.kind.compensations.iter().filter_map(owed).collect()
    }

    fn open(&self, step: &Step, lineage: &Lineage<'_>, scheduled: &BTreeSet<u64>) -> Option<Expected> {
        if !has_openers(step, lineage) {
            return None;
        }
        let Step { after, given, expect, owner, .. } = step;
        let ends = &self.course.all_ends;
        let matching = Matching::new(lineage, Rule { after, given: given.as_deref(), expect, owner, ends });
        // A renewal that falls due after the end is owed no answer. Unlike the timers of parts, it is scheduled in the
        // round before.
        let is_renewal = |(number, part): (usize, &Part)| {
            let follows = |before: &Part| lineage.causes[part.event].is_none_or(|cause| cause >= before.event);
            scheduled.contains(&lineage.events[part.event].first_sequence())
                && matching.parts[..number].last().is_some_and(follows)
        };
        if !self.course.ends.is_empty() && matching.open().all(is_renewal) {
            return None;
        }
        let since_ms = matching.open().map(|(_, part)| part.since_ms).min()?;
        Some(Expected {
            expect: expect.clone(),
            because_of: openers(step).cloned().collect(),
            owner: owner.clone(),
            due_in_ms: self.due_in_ms(step, since_ms),
        })
    }

    fn due_in_ms(&self, step: &Step, since_ms: i64) -> i64 {
        let within = i64::try_from(step.within.as_millis()).unwrap_or(i64::MAX);
        since_ms.saturating_add(within) - self.now.unix_millis()
    }
}

fn has_openers(step: &Step, lineage: &Lineage<'_>) -> bool {
    openers(step).all(|name| lineage.names.contains(&name.as_str()))
}
