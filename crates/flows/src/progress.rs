//! Compares a flow's events with its declaration, to find its open steps and its terminal events.

use std::collections::BTreeSet;

use contracts::flow::Step;
use envelope::Timestamp;
use serde::Serialize;

use super::kinds::{Kind, openers};
use super::lineage::Lineage;
use super::matching::{Matching, Part, Rule};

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
        let (after, given) = (opener(0).unwrap_or_default(), opener(1));
        Matching::new(lineage, Rule { after, given, expect: &self.expect, owner: &self.owner, ends })
    }
}

/// The open steps at `now`, most urgent first, and the events that ended the flow.
/// `scheduled` has the stream sequences of the events that were scheduled.
pub(super) fn of(
    kind: &Kind,
    lineage: &Lineage<'_>,
    scheduled: &BTreeSet<u64>,
    now: Timestamp,
) -> (Vec<Expected>, Vec<String>) {
    let mut ends: Vec<String> = Vec::new();
    for event in lineage.names.iter().filter(|event| kind.flow.terminal.iter().any(|end| end == *event)) {
        if !ends.iter().any(|known| known == event) {
            ends.push((*event).to_owned());
        }
    }
    let open = |step: &Step| open(step, lineage, &ends, scheduled, now);
    let mut expected: Vec<Expected> = kind.flow.steps.iter().filter_map(open).collect();
    // The declared steps say who is to act, and by when. An effect that they have left in place still has to be undone.
    if expected.is_empty() && !ends.is_empty() && ends.iter().all(|end| kind.setbacks.contains(end)) {
        expected.extend(kind.compensations.iter().filter_map(|steps| steps.iter().find_map(open)));
    }
    expected.sort_by_key(|step| step.due_in_ms);
    (expected, ends)
}

fn open(
    step: &Step,
    lineage: &Lineage<'_>,
    ends: &[String],
    scheduled: &BTreeSet<u64>,
    now: Timestamp,
) -> Option<Expected> {
    if !openers(step).all(|name| lineage.names.contains(&name.as_str())) {
        return None;
    }
    let Step { after, given, expect, owner, within } = step;
    let matching = Matching::new(lineage, Rule { after, given: given.as_deref(), expect, owner, ends });
    // A renewal that falls due after the end is owed no answer. Unlike the timers of parts, it is scheduled in the round before.
    let is_renewal = |(number, part): (usize, &Part)| {
        let follows = |before: &Part| lineage.causes[part.event].is_none_or(|cause| cause >= before.event);
        scheduled.contains(&lineage.events[part.event].first_sequence())
            && matching.parts[..number].last().is_some_and(follows)
    };
    if !ends.is_empty() && matching.open().all(is_renewal) {
        return None;
    }
    let since = matching.open().map(|(_, part)| part.since_ms).min()?;
    let within = i64::try_from(within.as_millis()).unwrap_or(i64::MAX);
    Some(Expected {
        expect: expect.clone(),
        because_of: openers(step).cloned().collect(),
        owner: owner.clone(),
        due_in_ms: since.saturating_add(within) - now.unix_millis(),
    })
}
