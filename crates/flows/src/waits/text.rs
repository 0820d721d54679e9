//! Formats waits as text. It states what is known, and never that code is at fault.

use std::fmt;

use cli_base::text::duration;

use super::wait::{Route, Silent, Wait};
use crate::event::{any_of, any_of_service, display_name};
use crate::parts::{NAMES_MAX, some_of};

/// The most silent handlers that the notes of one wait name.
const SILENT_MAX: usize = 5;

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Delivery(diagnosis) | Self::Stalled { diagnosis, .. } => diagnosis.fmt(f),
            Self::Scheduled { service, expect, due_at, due_in_ms, count, is_last_deadline } => {
                let what = if *is_last_deadline { "last deadline" } else { "scheduled" };
                write!(f, "{what}: {}", any_of_service(expect, service))?;
                if *count > 1 {
                    write!(f, ", {count} times, the first")?;
                }
                match *due_in_ms {
                    late @ ..0 => write!(f, " was due {} ago, at {due_at}", duration(-late)),
                    left => write!(f, " is due in {}, at {due_at}", duration(left)),
                }
            }
            Self::Join { service, saga, key, open, answered, total } => {
                write!(f, "join: {service}/{saga} {key} has {answered} of {total} answers")?;
                let unnamed = total.saturating_sub(answered + open.len());
                match (open.is_empty(), unnamed) {
                    (true, _) => Ok(()),
                    (false, 0) => write!(f, ", open: {}", open.join(", ")),
                    (false, _) => write!(f, ", open: {} and {unnamed} more", open.join(", ")),
                }
            }
            Self::Undo { service, expect, effect, keys } => {
                write!(f, "undo: {} is owed for {}", any_of_service(expect, service), display_name(effect))?;
                if keys.is_empty() { Ok(()) } else { write!(f, " of {}", names(keys)) }
            }
            Self::Request { rests_at, routes, .. } => {
                f.write_str("a request from outside")?;
                if !rests_at.is_empty() {
                    let rests = Vec::from_iter(rests_at.iter().map(|event| display_name(event)));
                    write!(f, ", as it rests at {}", rests.join(" and "))?;
                }
                let choices = Vec::from_iter(routes.iter().map(|it| format!("{}, from {it}", any_of(&it.events))));
                if choices.is_empty() { Ok(()) } else { write!(f, ": {}", choices.join("; or ")) }
            }
            Self::Linked { keys, .. } => write!(f, "linked: it may wait for flows that it started: {}", names(keys)),
        }
    }
}

impl Wait {
    /// Further lines about it.
    pub fn notes(&self) -> Vec<String> {
        match self {
            Self::Request { silent, .. } => silent_lines(silent),
            Self::Stalled { silent, could_move, .. } => {
                let mut notes = vec!["stuck: nothing is under way, and it does not rest until someone acts".to_owned()];
                notes.extend(silent_lines(silent));
                if !could_move.is_empty() {
                    notes.push(format!("it could still be moved by {}", could_move.join("; or by ")));
                }
                notes
            }
            _ => Vec::new(),
        }
    }
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { service, action, route, .. } = self;
        match route {
            Some(route) => write!(f, "{route} of {service}"),
            None => write!(f, "{service}/{action}"),
        }
    }
}

impl fmt::Display for Silent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{} published nothing on {}", self.service, self.subscriber, display_name(&self.event))?;
        self.key.iter().try_for_each(|key| write!(f, " of {key}"))?;
        self.reason.iter().try_for_each(|reason| write!(f, " ({reason})"))
    }
}

fn silent_lines(silent: &[Silent]) -> Vec<String> {
    let mut lines: Vec<String> = silent.iter().take(SILENT_MAX).map(ToString::to_string).collect();
    if silent.len() > SILENT_MAX {
        lines.push(format!("{} more deliveries published nothing", silent.len() - SILENT_MAX));
    }
    lines
}

fn names(keys: &[String]) -> String {
    some_of(keys.iter().map(String::as_str), NAMES_MAX)
}
