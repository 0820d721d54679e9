//! Finds and groups the flows that begin with no entry event, so that nothing says where they end. Does no I/O.

use std::collections::BTreeMap;
use std::fmt;

use contracts::catalogue::ServiceEntry;
use flows::{FlowState, Kinds, Timeline, TimelineEvent};
use serde::Serialize;
use uuid::Uuid;

/// The maximum number of flows that a group of `flows stuck` lists.
pub(super) const NAMED: usize = 100;
/// How many of them the text output shows.
const SHOWN: usize = 3;

/// Flows that lack the same declaration.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct Uncovered {
    /// Always null, and kept for programs that read it.
    kind: Option<String>,
    /// The flows' first event, as `<domain>.<event>`.
    event: String,
    pub(super) count: usize,
    /// The ids of the oldest hundred flows.
    flow_ids: Vec<Uuid>,
    /// The keys that started those flows.
    keys: Vec<String>,
}

/// Whether the flow is of no known kind. One whose subscribers start flows, as for an external event, needs none.
pub(super) fn is_uncovered(flow: &Timeline, kinds: &Kinds, services: &[ServiceEntry]) -> bool {
    let is_entry = |event: &String| kinds.flows().any(|kind| kind.entry == *event);
    let mut reactions = services.iter().flat_map(|entry| &entry.reactions);
    flow.state == FlowState::Undeclared
        && first_event(flow).is_some()
        && !reactions.any(|reaction| reaction.emits.iter().any(is_entry) && flow.has(&reaction.on))
}

fn first_event(flow: &Timeline) -> Option<&TimelineEvent> {
    flow.facts.iter().find(|event| !event.is_act())
}

/// Groups uncovered flows, which must be sorted oldest first.
pub(super) fn groups<'a>(flows: impl Iterator<Item = &'a Timeline>) -> Vec<Uncovered> {
    let mut groups = BTreeMap::new();
    for flow in flows {
        let event = first_event(flow).map(TimelineEvent::qualified_name).unwrap_or_default();
        let group = groups.entry(event).or_insert_with(|| Uncovered {
            kind: None,
            event: event.to_owned(),
            count: 0,
            flow_ids: Vec::new(),
            keys: Vec::new(),
        });
        group.count += 1;
        if group.flow_ids.len() < NAMED {
            group.flow_ids.push(flow.flow_id);
            group.keys.push(flow.name());
        }
    }
    groups.into_values().collect()
}

impl fmt::Display for Uncovered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { count, event, .. } = self;
        writeln!(f, "{count} x not covered: no declared flow begins with {event}")?;
        writeln!(f, "  if it begins a flow, mark it as `entry`, and also as `end` if nothing follows it")?;
        writeln!(f, "  if it answers one, its request has to continue that flow")?;
        some_of(f, &self.keys, *count)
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
