//! The wording of anomalies, which timelines and outlines share.

use std::collections::BTreeSet;

use envelope::headers;
use uuid::Uuid;

use crate::event::{RecordedEvent, display_name};
use crate::kinds::FlowKind;

pub(crate) fn several_ends(ended_with: &[String]) -> Option<String> {
    let names: Vec<String> = ended_with.iter().map(|event| display_name(event)).collect();
    (names.len() > 1).then(|| format!("it ended in more than one way: {}", names.join(", ")))
}

/// A key may run through a flow again, so each entry event allows one end. So does each event that is expected after an
/// end, unless it is only an undo. `count_of` counts the flow's events of a name.
pub(crate) fn repeated_end(kind: &FlowKind, end: &str, count: u64, count_of: impl Fn(&str) -> u64) -> Option<String> {
    let permits = kind.after_end.iter().filter(|it| **it != kind.flow.entry && !kind.undos.contains(*it));
    let allowed = count_of(&kind.flow.entry).max(1) + permits.map(|event| count_of(event)).sum::<u64>();
    (count > allowed && !kind.after_end.contains(end))
        .then(|| format!("it ended {count} times with {}", display_name(end)))
}

pub(crate) fn conflict(event: &str, first: u64, other: u64) -> String {
    format!("{} has other content at {other} than at {first}, under one id", display_name(event))
}

pub(crate) fn missing_cause(event: &str, cause: Uuid) -> String {
    format!("the cause of {}, {cause}, is not in the stream", display_name(event))
}

/// The events of a call that gave up look like any others, and their flow may well end as completed.
pub(crate) fn gave_up(event: &RecordedEvent) -> Option<String> {
    let error = event.metadata.extension(headers::CE_GAVEUP)?;
    Some(format!("the call {} of {} gave up: {error}", event.publisher(), event.service()))
}

pub(crate) fn repeated_number(service: &str, number: u64) -> String {
    format!("{service} gave the number {number} to two events")
}

/// The gaps among the numbers from `first` to `last` that a service has given to its events about a key. The flow has
/// none of them, and `elsewhere` has events of other flows.
pub(crate) fn gaps(service: &str, key: &str, first: u64, last: u64, elsewhere: &[RecordedEvent]) -> Vec<String> {
    let about_key = elsewhere.iter().filter(|event| event.service() == service && event.metadata.key == key);
    let numbers = about_key.map(|event| event.metadata.sequence);
    let present: BTreeSet<u64> = numbers.filter(|number| (first..=last).contains(number)).collect();
    let mut found = Vec::new();
    let mut next = first;
    for number in present.into_iter().chain([last + 1]) {
        if next < number {
            found.push(gap(service, next, number - 1));
        }
        next = number + 1;
    }
    found
}

/// The numbers from `first` to `last` are missing.
fn gap(service: &str, first: u64, last: u64) -> String {
    if first == last {
        format!("event number {first} of {service} is not in the stream")
    } else {
        format!("events number {first} to {last} of {service} are not in the stream")
    }
}
