//! Compares a flow's events with its declaration, to find its open steps and its terminal events.

use contracts::flow::{Flow, Step};
use envelope::Timestamp;
use serde::Serialize;

use super::timeline::TimelineEvent;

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
pub(super) fn of(flow: &Flow, events: &[TimelineEvent], now: Timestamp) -> (Vec<Expected>, Vec<String>) {
    let mut expected: Vec<Expected> = flow.steps.iter().filter_map(|step| open(step, events, now)).collect();
    expected.sort_by_key(|step| step.due_in_ms);
    let mut ended_with: Vec<String> = Vec::new();
    for event in events.iter().map(TimelineEvent::fact).filter(|event| flow.terminal.iter().any(|end| end == event)) {
        if !ended_with.iter().any(|known| known == event) {
            ended_with.push(event.to_owned());
        }
    }
    (expected, ended_with)
}

fn open(step: &Step, events: &[TimelineEvent], now: Timestamp) -> Option<Expected> {
    let find = |name: &String| events.iter().find(|event| event.fact() == name);
    if step.expect.iter().any(|name| find(name).is_some()) {
        return None;
    }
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
