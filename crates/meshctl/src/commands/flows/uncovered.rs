//! Finds and groups the flows for which no declaration defines the next step. Does no I/O.

use std::collections::BTreeMap;
use std::fmt;

use flows::{FlowState, Timeline, TimelineEvent};
use serde::Serialize;
use uuid::Uuid;

/// The maximum number of flows that a group of `flows stuck` lists.
pub(super) const NAMED: usize = 100;
/// How many of them the text output shows.
const SHOWN: usize = 3;

/// Flows that lack the same declaration.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct Uncovered {
    /// The declared kind that has no step for these flows; `None` if they are of no declared kind.
    kind: Option<String>,
    /// The flows' last event if they have a kind, otherwise their first, as `<domain>.<event>`.
    event: String,
    pub(super) count: usize,
    /// The ids of the oldest hundred flows.
    flow_ids: Vec<Uuid>,
    /// The keys that started those flows.
    keys: Vec<String>,
}

/// Whether the flow is of no declared kind, or has neither ended nor an open step.
pub(super) fn is_uncovered(flow: &Timeline) -> bool {
    flow.state == FlowState::Undeclared || flow.state.is_open() && flow.expected.is_empty()
}

/// Groups uncovered flows, which must be sorted oldest first.
pub(super) fn groups<'a>(flows: impl Iterator<Item = &'a Timeline>) -> Vec<Uncovered> {
    let mut groups = BTreeMap::new();
    for flow in flows {
        let event = if flow.kind.is_some() { flow.facts.last() } else { flow.facts.first() };
        let event = event.map(TimelineEvent::qualified_name).unwrap_or_default();
        let group = groups.entry((&flow.kind, event)).or_insert_with(|| Uncovered {
            kind: flow.kind.clone(),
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
        match &self.kind {
            Some(kind) => writeln!(f, "{count} x not covered: the flow {kind} has no step and no end after {event}")?,
            None => writeln!(f, "{count} x not covered: no declared flow begins with {event}")?,
        }
        writeln!(f, "  declare it in flows.json, and run `meshctl streams apply`")?;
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
