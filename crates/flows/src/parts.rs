//! The parts of an open step: how many are answered, and which are not.

use std::collections::HashSet;
use std::fmt;

use serde::Serialize;
use uuid::Uuid;

use crate::lineage::OWN;
use crate::matching::{Matching, Part};
use crate::progress::Expected;

/// The most names in one line.
pub(crate) const NAMES_MAX: usize = 3;

/// An open step that has opened more than once, or for another key than the flow's own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Parts {
    /// The step, which is due when its most urgent part is.
    #[serde(flatten)]
    pub step: Expected,
    /// How far it has come.
    #[serde(flatten)]
    pub tally: Tally,
    /// The answers that named no part by key or by cause. If there are any, other parts than those listed may be the open ones.
    pub counted: usize,
    /// The parts without an answer, in the order of the stream.
    pub open: Vec<OpenPart>,
}

/// How many parts of a step are answered. It displays as `2 of 3 answered`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Tally {
    /// The parts that have their answer.
    pub answered: usize,
    /// All parts so far.
    pub total: usize,
}

/// A part without an answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct OpenPart {
    /// Its name for people: its key, or where parts share a key, its number and the summary of its event.
    pub name: String,
    /// The key of its event.
    pub key: String,
    /// The event that opened it.
    pub event_id: Uuid,
    /// Until it is due, in milliseconds; negative when it is late.
    pub due_in_ms: i64,
}

impl Parts {
    /// `None` for a step that is only about the flow as a whole. Without its own key, a flow is about that of its first event.
    pub(crate) fn of(step: &Expected, matching: &Matching<'_>) -> Option<Self> {
        let lineage = matching.lineage;
        let total = matching.parts.len();
        let earliest = matching.open().map(|(_, part)| part.since_ms).min()?;
        let mut seen = HashSet::new();
        let keys = matching.parts.iter().map(|part| lineage.keys[part.event]);
        let shared: HashSet<_> = keys.filter(|key| !seen.insert(*key)).collect();
        if matching.opens_once() || total == 1 && seen.contains(&lineage.keys[lineage.first_of(OWN)]) {
            return None;
        }
        let open_part = |(number, part): (usize, &Part)| {
            let event = &lineage.events[part.event];
            let key = lineage.keys[part.event];
            let summary = if event.phrase.is_empty() { String::new() } else { format!(" ({})", event.phrase) };
            let name = match key {
                OWN => format!("#{}{summary}", number + 1),
                _ if shared.contains(&key) => format!("{} #{}{summary}", event.key, number + 1),
                _ => event.key.clone(),
            };
            let due_in_ms = step.due_in_ms.saturating_add(part.since_ms - earliest);
            OpenPart { name, key: event.key.clone(), event_id: event.id, due_in_ms }
        };
        let open: Vec<OpenPart> = matching.open().map(open_part).collect();
        let tally = Tally { answered: total - open.len(), total };
        Some(Self { step: step.clone(), tally, counted: matching.counted, open })
    }

    /// The step that best shows how far a flow has come. One with no answer at all may be a join that waits for another.
    pub fn leading(steps: &[Self]) -> Option<&Self> {
        steps.iter().filter(|step| step.tally.total > 1).min_by_key(|step| step.tally.answered == 0)
    }
}

impl OpenPart {
    /// The first few names, and the number of the others.
    pub fn names(parts: &[Self]) -> String {
        some_of(parts.iter().map(|part| part.name.as_str()), NAMES_MAX)
    }
}

/// `a, b and 48 more`.
pub(crate) fn some_of<'a>(names: impl ExactSizeIterator<Item = &'a str>, most: usize) -> String {
    let more = names.len().saturating_sub(most);
    let shown = names.take(most).collect::<Vec<_>>().join(", ");
    if more == 0 { shown } else { format!("{shown} and {more} more") }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} answered", self.answered, self.total)
    }
}

impl fmt::Display for Parts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let doubt = if self.counted > 0 { "answers name no part, so presumably " } else { "" };
        write!(f, "{}, {doubt}open: {}", self.tally, OpenPart::names(&self.open))
    }
}
