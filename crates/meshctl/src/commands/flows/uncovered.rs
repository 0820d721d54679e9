//! Flows of which no declaration says how they go on. Pure.

use std::collections::BTreeMap;
use std::fmt;

use flows::{FlowState, Timeline, TimelineEvent};
use serde::Serialize;
use uuid::Uuid;

/// The most flows that a group of `flows stuck` names.
pub(super) const NAMED: usize = 100;
/// How many of them the text output shows.
const SHOWN: usize = 3;

/// Flows that lack the same declaration.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct Uncovered {
    /// The declared kind that has no step for them; nothing when they are of no declared kind.
    kind: Option<String>,
    /// The last event of flows that have a kind, else the first, `<domain>.<event>`.
    event: String,
    pub(super) count: usize,
    /// The oldest hundred.
    flow_ids: Vec<Uuid>,
    /// The keys that those started from.
    keys: Vec<String>,
}

/// Whether the flow is of no declared kind, or has neither ended nor an open step.
pub(super) fn is_uncovered(flow: &Timeline) -> bool {
    flow.state == FlowState::Undeclared || flow.state.is_open() && flow.expected.is_empty()
}

/// Groups such flows, which are in the order of their age.
pub(super) fn groups<'a>(flows: impl Iterator<Item = &'a Timeline>) -> Vec<Uncovered> {
    let mut groups = BTreeMap::new();
    for flow in flows {
        let event = if flow.kind.is_some() { flow.facts.last() } else { flow.facts.first() };
        let event = event.map(TimelineEvent::fact).unwrap_or_default();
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

/// The first few of `count` flows, one a line.
pub(super) fn some_of(f: &mut fmt::Formatter<'_>, keys: &[String], count: usize) -> fmt::Result {
    keys.iter().take(SHOWN).try_for_each(|key| writeln!(f, "  {key}"))?;
    if count > SHOWN {
        writeln!(f, "  and {} more", count - SHOWN)?;
    }
    Ok(())
}
