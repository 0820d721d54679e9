//! The wording of anomalies, which timelines and outlines share.

use uuid::Uuid;

use crate::event::display_name;

pub(crate) fn several_ends(ended_with: &[String]) -> Option<String> {
    let names: Vec<String> = ended_with.iter().map(|event| display_name(event)).collect();
    (names.len() > 1).then(|| format!("it ended in more than one way: {}", names.join(", ")))
}

/// A key may run through a flow again, so each entry event allows one end.
pub(crate) fn repeated_end(end: &str, count: u64, entries: u64) -> Option<String> {
    (count > entries.max(1)).then(|| format!("it ended {count} times with {}", display_name(end)))
}

pub(crate) fn conflict(event: &str, first: u64, other: u64) -> String {
    format!("{} has other content at {other} than at {first}, under one id", display_name(event))
}

pub(crate) fn missing_cause(event: &str, cause: Uuid) -> String {
    format!("the cause of {}, {cause}, is not in the stream", display_name(event))
}

pub(crate) fn repeated_number(service: &str, number: u64) -> String {
    format!("{service} gave the number {number} to two events")
}

/// The numbers from `first` to `last` are missing.
pub(crate) fn gap(service: &str, first: u64, last: u64) -> String {
    if first == last {
        format!("event number {first} of {service} is not in the stream")
    } else {
        format!("events number {first} to {last} of {service} are not in the stream")
    }
}
