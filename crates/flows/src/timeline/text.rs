//! Formats a timeline as text.

use std::fmt;

use terminal::{Escaped, duration, table};

use super::{Timeline, TimelineEvent};
use crate::event::display_name;
use crate::progress::Expected;

/// An event that was stored this much later than it happened gets a remark, since it was delayed in its outbox.
const HELD_UP_MS: i64 = 1_000;

impl fmt::Display for Timeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} {}: {}", self.kind.as_deref().unwrap_or("flow"), self.name(), state(self))?;
        writeln!(f)?;
        let mut rows: Vec<[String; 5]> = self.facts.iter().map(row).collect();
        let width = rows.iter().map(|[delay, ..]| delay.len()).max().unwrap_or_default();
        rows.iter_mut().for_each(|[delay, ..]| *delay = format!("{delay:>width$}"));
        f.write_str(&table("  ", rows))?;
        section(f, "still expected", self.expected.iter().map(owed))?;
        section(f, "anomalies", self.anomalies.iter().cloned())?;
        let unread = self.unread.map(|unread| {
            format!(
                "about other keys than its own: {unread} events were stored since it began, and --all looks at them"
            )
        });
        section(f, "not looked for", unread.into_iter())
    }
}

/// Writes a title and its lines, or nothing when there are none.
pub fn section(f: &mut fmt::Formatter<'_>, title: &str, lines: impl ExactSizeIterator<Item = String>) -> fmt::Result {
    if lines.len() == 0 {
        return Ok(());
    }
    writeln!(f, "\n{title}:")?;
    lines.into_iter().try_for_each(|line| writeln!(f, "  {}", Escaped(line)))
}

fn state(timeline: &Timeline) -> String {
    let events = timeline.facts.len();
    let copies: usize = timeline.facts.iter().map(|event| event.duplicates.len()).sum();
    let ends: Vec<String> = timeline.ended_with.iter().map(|event| display_name(event)).collect();
    let mut state = match (timeline.finished, ends.is_empty()) {
        (true, _) => format!("finished with {}", ends.join(" and ")),
        (false, false) => format!("{}, not finished", ends.join(" and ")),
        (false, true) if timeline.kind.is_none() => "not covered by any declared flow,".to_owned(),
        (false, true) => "not finished".to_owned(),
    };
    state += &format!(" after {}, {events} {}", duration(timeline.duration_ms), plural(events, "event"));
    if copies > 0 {
        state += &format!(", {copies} {}", plural(copies, "duplicate"));
    }
    state
}

fn row(event: &TimelineEvent) -> [String; 5] {
    let name = format!("{}{}", "  ".repeat(event.depth), display_name(event.qualified_name()));
    let sign = if event.delay_ms < 0 { "" } else { "+" };
    [format!("{sign}{}", duration(event.delay_ms)), event.service.clone(), name, event.phrase.clone(), why(event)]
}

/// The handler, the cause, and anything unusual.
fn why(event: &TimelineEvent) -> String {
    let mut parts = vec![event.speaker.clone()];
    match (&event.because_of, event.caused_by) {
        (Some(cause), _) => parts.push(format!("because of {}", display_name(cause))),
        (None, Some(_)) => parts.push("because of an event that is not here".to_owned()),
        (None, None) => {}
    }
    let held_up = event.stored_at.unix_millis() - event.time.unix_millis();
    if held_up >= HELD_UP_MS {
        parts.push(format!("published {} later", duration(held_up)));
    }
    if !event.twins.is_empty() {
        let majors = std::iter::once(&event.event_type).chain(event.twins.iter().map(|version| &version.event_type));
        let majors: Vec<&str> = majors.map(|major| major.rsplit('.').next().unwrap_or_default()).collect();
        parts.push(format!("published as {}", majors.join("+")));
    }
    if !event.duplicates.is_empty() {
        let sequences: Vec<String> = event.duplicates.iter().map(u64::to_string).collect();
        parts.push(format!("stored again at {}", sequences.join(", ")));
    }
    parts.retain(|part| !part.is_empty());
    parts.join(", ")
}

fn owed(expected: &Expected) -> String {
    let join =
        |events: &[String], word: &str| events.iter().map(|event| display_name(event)).collect::<Vec<_>>().join(word);
    let due = match expected.due_in_ms {
        late if late < 0 => format!("late by {}", duration(-late)),
        due => format!("due in {}", duration(due)),
    };
    let (owner, what) = (&expected.owner, join(&expected.expect, " or "));
    match join(&expected.because_of, " and ") {
        // A request scheduled it.
        causes if causes.is_empty() => format!("{owner} owes {what}; {due}"),
        causes => format!("{owner} owes {what}, because of {causes}; {due}"),
    }
}

fn plural(count: usize, word: &str) -> String {
    if count == 1 { word.to_owned() } else { format!("{word}s") }
}
