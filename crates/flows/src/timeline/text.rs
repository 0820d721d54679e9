//! Formats a timeline as text.

use std::collections::{BTreeSet, HashSet};
use std::fmt;

use cli_base::text::{Escaped, duration, table};
use envelope::ids;
use protocol::act;
use uuid::Uuid;

use super::{Timeline, TimelineEvent};
use crate::acts::Recorded;
use crate::alike::{fold_alike, fold_rounds};
use crate::event::display_name;
use crate::parts::{Parts, some_of};
use crate::progress::Expected;

/// The events of a step's open parts keep their own lines if there are no more than this.
const UNFOLDED_MAX: usize = 3;
/// An event that was stored this much later than it happened gets a remark, since it was delayed in its outbox.
const HELD_UP_MS: i64 = 1_000;

/// A timeline as text, with what its events alone do not show.
pub struct Text<'a> {
    timeline: &'a Timeline,
    parts: &'a [Parts],
    dead_letters: usize,
    is_folded: bool,
    mask: &'a dyn Fn(&str) -> String,
}

impl fmt::Display for Timeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Text::new(self, &self.parts()).fmt(f)
    }
}

impl<'a> Text<'a> {
    /// The text of a timeline with these [parts](Timeline::parts).
    pub fn new(timeline: &'a Timeline, parts: &'a [Parts]) -> Self {
        Self { timeline, parts, dead_letters: 0, is_folded: true, mask: &str::to_owned }
    }

    /// Counts the flow's dead letters in the headline.
    #[must_use]
    pub fn dead_letters(self, dead_letters: usize) -> Self {
        Self { dead_letters, ..self }
    }

    /// Whether like events share a line, as they do by default.
    #[must_use]
    pub fn folded(self, is_folded: bool) -> Self {
        Self { is_folded, ..self }
    }

    /// Passes the keys of parts through `mask`, since they may be personal.
    #[must_use]
    pub fn masked(self, mask: &'a dyn Fn(&str) -> String) -> Self {
        Self { mask, ..self }
    }

    fn rows(&self) -> Vec<[String; 5]> {
        let events = &self.timeline.events;
        let few = self.parts.iter().filter(|step| step.open.len() <= UNFOLDED_MAX);
        let open: HashSet<Uuid> = few.flat_map(|step| &step.open).map(|part| part.event_id).collect();
        let likenesses = events.iter().map(|event| {
            let is_folded = self.is_folded && !open.contains(&event.id) && !event.is_act();
            let likeness = is_folded.then_some((&event.event_type, &event.publisher, &event.because_of));
            (likeness, ids::is_flow_of(self.timeline.flow_id, &event.key))
        });
        let row = |group: Vec<usize>| self.row(&Vec::from_iter(group.into_iter().map(|at| &events[at])));
        fold_rounds(likenesses).into_iter().map(row).collect()
    }

    /// The line of one event, or of several like ones.
    fn row(&self, events: &[&TimelineEvent]) -> [String; 5] {
        let first = events[0];
        let last = events[events.len() - 1];
        if let Some(act) = Recorded::of(self.timeline.flow_id, first) {
            let phrase = (self.mask)(&act.phrase());
            return [offset(first), first.service.clone(), "(operator)".to_owned(), phrase, String::new()];
        }
        let mut name = format!("{}{}", "  ".repeat(first.depth), display_name(first.qualified_name()));
        let keys = events.iter().map(|event| event.key.as_str());
        let keys: BTreeSet<&str> = keys.filter(|key| !ids::is_flow_of(self.timeline.flow_id, key)).collect();
        let keys = (!keys.is_empty()).then(|| format!("[{}]", (self.mask)(&some_of(keys.into_iter(), 1))));
        let phrase = events.iter().all(|event| event.phrase == first.phrase).then(|| first.phrase.clone());
        let about = Vec::from_iter(keys.into_iter().chain(phrase)).join(" ");
        let mut remarks = self.why(first);
        if events.len() > 1 {
            name += &format!(" x {}", events.len());
            remarks.push(format!("the last at {}", offset(last)));
        } else {
            remarks.extend(unusual(first));
        }
        [offset(first), first.service.clone(), name, about.trim_end().to_owned(), remarks.join(", ")]
    }

    /// The handler and the cause.
    fn why(&self, event: &TimelineEvent) -> Vec<String> {
        if event.publisher == act::EMITTER {
            return vec!["by an operator".to_owned()];
        }
        let is_entry = self.timeline.kind.is_some() && self.timeline.events[0].id == event.id;
        let mut parts = vec![event.publisher.clone()];
        match (&event.because_of, event.caused_by) {
            (Some(cause), _) => parts.push(format!("because of {}", display_name(cause))),
            (None, Some(_)) if is_entry => parts.push("because of an event of another flow".to_owned()),
            (None, Some(_)) => parts.push("because of an event that is not here".to_owned()),
            (None, None) => {}
        }
        parts.retain(|part| !part.is_empty());
        parts
    }

    /// A line for each open step. Like scheduled events share one.
    fn expected(&self) -> Vec<String> {
        let steps = &self.timeline.expected;
        let line = |group: Vec<usize>| {
            let step = &steps[group[0]];
            let parts = self.parts.iter().find(|parts| parts.step == *step);
            let several = (group.len() > 1).then(|| format!("{} times, the first", group.len()));
            owed(step, parts.map(|parts| format!("{};", (self.mask)(&parts.to_string()))).or(several))
        };
        fold_alike(steps.iter().map(|step| Some((&step.expect, &step.because_of)))).into_iter().map(line).collect()
    }
}

impl fmt::Display for Text<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let timeline = self.timeline;
        write!(f, "{} {}: {}", timeline.kind.as_deref().unwrap_or("flow"), timeline.name(), state(timeline))?;
        if self.dead_letters > 0 {
            write!(f, ", {} {}", self.dead_letters, plural(self.dead_letters, "dead letter"))?;
        }
        f.write_str("\n\n")?;
        let mut rows = self.rows();
        let width = rows.iter().map(|[delay, ..]| delay.len()).max().unwrap_or_default();
        rows.iter_mut().for_each(|[delay, ..]| *delay = format!("{delay:>width$}"));
        f.write_str(&table("  ", rows))?;
        let acts = Vec::from_iter(timeline.events.iter().filter_map(|event| Recorded::of(timeline.flow_id, event)));
        section(f, "operators' acts", acts.iter().map(|act| (self.mask)(&act.to_string())))?;
        section(f, "still expected", self.expected().into_iter())?;
        section(f, "anomalies", timeline.anomalies.iter().cloned())?;
        let unread = timeline.unread.map(|unread| {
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
    let events = timeline.events.iter().filter(|event| !event.is_act()).count();
    let copies: usize = timeline.events.iter().map(|event| event.duplicates.len()).sum();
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

fn offset(event: &TimelineEvent) -> String {
    let sign = if event.delay_ms < 0 { "" } else { "+" };
    format!("{sign}{}", duration(event.delay_ms))
}

fn unusual(event: &TimelineEvent) -> Vec<String> {
    let mut parts = Vec::new();
    let held_up = event.stored_at.unix_millis() - event.time.unix_millis();
    if held_up >= HELD_UP_MS {
        parts.push(format!("published {} later", duration(held_up)));
    }
    if !event.newer_versions().is_empty() {
        let majors =
            std::iter::once(&event.event_type).chain(event.newer_versions().iter().map(|version| &version.event_type));
        let majors: Vec<&str> = majors.map(|major| major.rsplit('.').next().unwrap_or_default()).collect();
        parts.push(format!("published as {}", majors.join("+")));
    }
    if !event.duplicates.is_empty() {
        let sequences: Vec<String> = event.duplicates.iter().map(u64::to_string).collect();
        parts.push(format!("stored again at {}", sequences.join(", ")));
    }
    parts
}

fn owed(expected: &Expected, parts: Option<String>) -> String {
    let join = |events: &[String], word: &str| {
        let mut names: Vec<String> = events.iter().map(|event| display_name(event)).collect();
        names.dedup();
        names.join(word)
    };
    let due = match expected.due_in_ms {
        late if late < 0 => format!("late by {}", duration(-late)),
        due => format!("due in {}", duration(due)),
    };
    let due = Vec::from_iter(parts.into_iter().chain([due])).join(" ");
    let owner = &expected.owner;
    let what = join(&expected.expect, " or ");
    match join(&expected.because_of, " and ") {
        // A request scheduled it.
        causes if causes.is_empty() => format!("{owner} owes {what}; {due}"),
        causes => format!("{owner} owes {what}, because of {causes}; {due}"),
    }
}

fn plural(count: usize, word: &str) -> String {
    if count == 1 { word.to_owned() } else { format!("{word}s") }
}
