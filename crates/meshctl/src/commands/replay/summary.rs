//! The behaviour diff: the flows that differ, counted by the kind of their difference, with one example of each. No I/O.

use std::fmt;
use std::path::{Path, PathBuf};

use capture::{Difference, FlowReport};
use cli_base::output::Escaped;
use flows::display_name;
use indicatif::HumanCount;
use sandbox::judge::FINISHED_WITH;
use serde::Serialize;
use uuid::Uuid;

/// The most kinds that are listed. A field's path can hold the keys of a map, which would make a kind of every flow.
const KINDS_MAX: usize = 100;
/// The characters of a value that the text and Markdown show.
const VALUE_CHARS_MAX: usize = 200;

#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct Summary {
    pub(super) flows: u64,
    pub(super) differing: u64,
    /// Those of `differing` whose capture lacks something that may be the cause.
    pub(super) undecided: u64,
    /// The flows whose file does not say what they write.
    pub(super) only_events: u64,
    /// The most frequent first.
    kinds: Vec<ChangeGroup>,
}

#[derive(Debug, Clone, Serialize)]
struct ChangeGroup {
    count: u64,
    /// The new behaviour, such as `now end with OrderCancelled`.
    change: String,
    /// The `<service>/<subscriber>` of their first difference.
    first_in: String,
    example: Example,
}

#[derive(Debug, Clone, Serialize)]
struct Example {
    file: PathBuf,
    flow_id: Uuid,
    difference: Difference,
}

/// A summary as Markdown, for a pull request.
#[derive(Serialize)]
pub(super) struct Markdown<'a>(pub(super) &'a Summary);

impl Summary {
    pub(super) fn add(&mut self, file: &Path, flow: &FlowReport) {
        self.flows += 1;
        self.only_events += u64::from(flow.only_events);
        if let Some(first) = flow.differences.first() {
            self.differing += 1;
            self.undecided += u64::from(!flow.missing.is_empty());
            let example = Example { file: file.to_owned(), flow_id: flow.flow_id, difference: first.clone() };
            let first_in = format!("{}/{}", first.service, first.subscriber);
            self.add_kind(ChangeGroup { count: 1, change: change(flow, first), first_in, example });
        }
    }

    pub(super) fn merge(mut self, other: &Self) -> Self {
        self.flows += other.flows;
        self.differing += other.differing;
        self.only_events += other.only_events;
        self.undecided += other.undecided;
        other.kinds.iter().for_each(|kind| self.add_kind(kind.clone()));
        self
    }

    /// Whether some flows differ, and none of them for certain.
    pub(super) fn is_undecided(&self) -> bool {
        self.undecided > 0 && self.undecided == self.differing
    }

    fn add_kind(&mut self, kind: ChangeGroup) {
        match self.kinds.iter().position(|known| known.change == kind.change && known.first_in == kind.first_in) {
            Some(index) => self.kinds[index].count += kind.count,
            None if self.kinds.len() < KINDS_MAX => self.kinds.push(kind),
            None => {}
        }
        self.kinds.sort_by_key(|kind| std::cmp::Reverse(kind.count));
    }

    fn headline(&self) -> String {
        let unlisted = self.differing - self.kinds.iter().map(|kind| kind.count).sum::<u64>();
        let note = if unlisted == 0 {
            String::new()
        } else {
            format!(", {} of them in ways not listed", HumanCount(unlisted))
        };
        let undecided = match self.undecided {
            0 => String::new(),
            count => format!("; cannot tell for {}", HumanCount(count)),
        };
        format!(
            "{} of {} flows differ{undecided}{note}",
            HumanCount(self.differing - self.undecided),
            HumanCount(self.flows)
        )
    }
}

/// Names what the capture lacks, or else another end, or else the first difference.
fn change(flow: &FlowReport, first: &Difference) -> String {
    if let Some(missing) = flow.missing.first() {
        return format!("cannot be judged without {}", missing.what);
    }
    let event = versioned(&first.event);
    if let Some(state) = flow.replayed_state.as_ref().filter(|_| flow.replayed_state != flow.captured_state) {
        return state
            .strip_prefix(FINISHED_WITH)
            .map_or("no longer finish".to_owned(), |end| format!("now end with {end}"));
    }
    match (first.field.as_str(), first.captured.as_str(), first.replayed.as_str()) {
        ("type", None, _) => format!("now also publish {event}"),
        ("type", _, None) => format!("no longer publish {event}"),
        ("type", _, Some(other)) => format!("now publish {} in place of {event}", versioned(other)),
        ("request", ..) => format!("now fail at {}", first.event),
        // The error after the colon quotes values of its own flow.
        ("delivery", _, ending) => {
            format!("now have {event} as {}", ending.and_then(|it| it.split(':').next()).unwrap_or("not delivered"))
        }
        (field, ..) if field.starts_with(Difference::ROWS) => format!("now write other {field} for {event}"),
        (field, ..) => {
            let without_indices: Vec<&str> = field.split(['[', ']']).step_by(2).collect();
            format!("now have another {} in {event}", without_indices.join("[]"))
        }
    }
}

/// `OrderCreated v2`. The versions of a dual-published event can differ from the capture independently.
fn versioned(event_type: &str) -> String {
    let version = event_type.splitn(3, '.').nth(2).map(|version| format!(" {version}"));
    display_name(event_type) + &version.unwrap_or_default()
}

impl Example {
    fn values(&self) -> [String; 2] {
        self.difference.values().map(|value| match value.char_indices().nth(VALUE_CHARS_MAX) {
            Some((end, _)) => format!("{}…", &value[..end]),
            None => value,
        })
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.headline())?;
        for ChangeGroup { count, change, first_in, example } in &self.kinds {
            let [captured, replayed] = example.values();
            let flows = HumanCount(self.flows);
            writeln!(f, "  {} of {flows} {}; first in {}", HumanCount(*count), Escaped(change), Escaped(first_in))?;
            writeln!(f, "    flow {}: {captured}, now {replayed}", example.flow_id)?;
        }
        Ok(())
    }
}

impl fmt::Display for Markdown<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "### Replay: {}", self.0.headline())?;
        if !self.0.kinds.is_empty() {
            writeln!(f, "\n| flows | change | first in | example | captured | now |\n|--:|---|---|---|---|---|")?;
        }
        for ChangeGroup { count, change, first_in, example } in &self.0.kinds {
            let [captured, replayed] = example.values();
            let cells =
                [change, first_in, &example.flow_id.to_string(), &captured, &replayed].map(|text| code_cell(text));
            writeln!(f, "| {} | {} |", HumanCount(*count), cells.join(" | "))?;
        }
        Ok(())
    }
}

/// Text as a code span in a table, where it can form no markup, link or mention.
fn code_cell(text: &str) -> String {
    let text = Escaped(text).to_string().replace('|', "\\|");
    let fence = "`".repeat(text.split(|letter| letter != '`').map(str::len).max().unwrap_or_default() + 1);
    let space = if fence.len() > 1 || text.is_empty() { " " } else { "" };
    format!("{fence}{space}{text}{space}{fence}")
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_event_is_named_with_its_version() {
        assert_eq!(super::versioned("inventory.inventory_failed.v2"), "InventoryFailed v2");
    }

    #[test]
    fn a_value_cannot_leave_its_markdown_cell() {
        assert_eq!(super::code_cell("a|b\n`` <img> @ada`"), r"``` a\|b\n`` <img> @ada` ```");
    }
}
