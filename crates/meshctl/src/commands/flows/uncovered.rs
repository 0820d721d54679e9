//! Finds and groups the flows that begin with no entry event, so that nothing says where they end. Does no I/O.

use std::collections::BTreeSet;
use std::fmt;

use flows::{FlowState, Kinds, Timeline, TimelineEvent};
use sagamesh_contracts::catalogue::ServiceEntry;
use serde::Serialize;

use super::oldest::Oldest;

/// How many flows of a group the text output shows.
const SHOWN: usize = 3;

/// Flows that lack the same declaration.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct Uncovered {
    /// Always null, and kept for programs that read it.
    kind: Option<String>,
    /// The flows' first event, as `<domain>.<event>`.
    event: String,
    #[serde(flatten)]
    pub(super) flows: Oldest,
}

/// The events whose subscribers start flows, such as external ones. A flow with one of these needs no kind.
pub(super) fn covering_events(kinds: &Kinds, services: &[ServiceEntry]) -> BTreeSet<String> {
    let is_entry = |event: &String| kinds.flows().any(|kind| kind.entry == *event);
    let reactions = services.iter().flat_map(|entry| &entry.reactions);
    reactions.filter(|reaction| reaction.emits.iter().any(is_entry)).map(|reaction| reaction.on.clone()).collect()
}

/// Whether the flow is of no known kind, and needs one.
pub(super) fn is_uncovered(flow: &Timeline, kinds: &Kinds, services: &[ServiceEntry]) -> bool {
    flow.state == FlowState::Undeclared
        && first_event(flow).is_some()
        && !covering_events(kinds, services).iter().any(|event| flow.has(event))
}

fn first_event(flow: &Timeline) -> Option<&TimelineEvent> {
    flow.events.iter().find(|event| !event.is_act())
}

/// Adds an uncovered flow to its group. The groups are sorted by event.
pub(super) fn add(groups: &mut Vec<Uncovered>, flow: &Timeline) {
    let event = first_event(flow).map(TimelineEvent::qualified_name).unwrap_or_default();
    let position = groups.binary_search_by(|group| group.event.as_str().cmp(event)).unwrap_or_else(|position| {
        groups.insert(position, Uncovered { kind: None, event: event.to_owned(), flows: Oldest::default() });
        position
    });
    groups[position].flows.add(&flow.into());
}

impl fmt::Display for Uncovered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { event, flows: Oldest { count, keys, .. }, .. } = self;
        writeln!(f, "{count} x not covered: no declared flow begins with {event}")?;
        writeln!(f, "  if it begins a flow, mark it as `entry`, and also as `end` if nothing follows it")?;
        writeln!(f, "  if it answers one, its request has to continue that flow")?;
        some_of(f, keys, *count)
    }
}

/// Writes the keys of the first few of `count` flows, one per line.
pub(super) fn some_of(f: &mut fmt::Formatter<'_>, keys: &[String], count: usize) -> fmt::Result {
    keys.iter().take(SHOWN).try_for_each(|key| writeln!(f, "  {key}"))?;
    if count > SHOWN {
        writeln!(f, "  and {} more", count - SHOWN)?;
    }
    Ok(())
}
