//! Compares a flow's events with its declaration, to find its open steps and its terminal events.

use contracts::flow::{Flow, Step};
use envelope::Timestamp;
use serde::Serialize;

use super::timeline_event::TimelineEvent;

/// A step that is open: one of `expect` is owed.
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

/// The open steps at `now`, most urgent first, and the events that ended the flow.
/// `last_scheduled` is the stream sequence of the last event that was scheduled.
pub(super) fn of(
    flow: &Flow,
    events: &[TimelineEvent],
    last_scheduled: Option<u64>,
    now: Timestamp,
) -> (Vec<Expected>, Vec<String>) {
    let mut ended_with: Vec<String> = Vec::new();
    for event in
        events.iter().map(TimelineEvent::qualified_name).filter(|event| flow.terminal.iter().any(|end| end == event))
    {
        if !ended_with.iter().any(|known| known == event) {
            ended_with.push(event.to_owned());
        }
    }
    // A renewal that falls due after the end is owed no answer.
    let last_scheduled = last_scheduled.filter(|_| ended_with.is_empty());
    let mut expected: Vec<Expected> =
        flow.steps.iter().filter_map(|step| open(step, events, last_scheduled, now)).collect();
    expected.sort_by_key(|step| step.due_in_ms);
    (expected, ended_with)
}

fn open(step: &Step, events: &[TimelineEvent], last_scheduled: Option<u64>, now: Timestamp) -> Option<Expected> {
    let round = current_round(step, events, last_scheduled)?;
    if round.iter().any(|event| step.expect.iter().any(|name| name == event.qualified_name())) {
        return None;
    }
    let find = |name: &String| round.iter().find(|event| event.qualified_name() == name);
    let opened_by: Vec<&String> = std::iter::once(&step.after).chain(&step.given).collect();
    let openers: Option<Vec<&TimelineEvent>> = opened_by.iter().map(|name| find(name)).collect();
    let since = openers?.iter().map(|event| event.time.unix_millis()).max()?;
    let within = i64::try_from(step.within.as_millis()).unwrap_or(i64::MAX);
    Some(Expected {
        expect: step.expect.clone(),
        because_of: opened_by.into_iter().cloned().collect(),
        owner: step.owner.clone(),
        due_in_ms: since.saturating_add(within) - now.unix_millis(),
    })
}

/// The events that count for a step: all, unless its opening event has recurred in a flow that went on by a scheduled event. Then
/// the answers of earlier rounds do not settle it. A join opens once, because its events cannot be paired by their names.
fn current_round<'a>(
    step: &Step,
    events: &'a [TimelineEvent],
    last_scheduled: Option<u64>,
) -> Option<&'a [TimelineEvent]> {
    let opens = |event: &TimelineEvent| event.qualified_name() == step.after;
    let (first, last) = (events.iter().position(opens)?, events.iter().rposition(opens)?);
    let recurs = step.given.is_none() && first < last && last_scheduled > Some(events[first].first_sequence());
    Some(if recurs { &events[last..] } else { events })
}
