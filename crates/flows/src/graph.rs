//! Says which events can follow from which, by the subscribers of the catalogue.

use std::collections::{BTreeMap, BTreeSet};

use contracts::OutcomeKind;
use contracts::catalogue::ServiceEntry;

/// The events that subscribers may publish on each event. Entry events are left out, because they begin another flow.
#[derive(Debug, Clone, Default)]
pub(crate) struct Graph {
    next: BTreeMap<String, BTreeSet<String>>,
    /// The same through any number of subscribers.
    reachable: BTreeMap<String, BTreeSet<String>>,
}

impl Graph {
    pub(crate) fn new(services: &[ServiceEntry]) -> Self {
        let entries = marked(services, OutcomeKind::Entry);
        let mut graph = Self::default();
        for reaction in services.iter().flat_map(|entry| &entry.reactions) {
            let published = reaction.emits.iter().filter(|event| !entries.contains(*event));
            graph.next.entry(reaction.on.clone()).or_default().extend(published.cloned());
        }
        let reach_of = |event: &String| graph.reach(event, |_| false).into_iter().map(str::to_owned).collect();
        let reachable = graph.next.keys().map(|event| (event.clone(), reach_of(event))).collect();
        Self { reachable, ..graph }
    }

    /// An event and those that can follow from it. The walk includes an event at which it stops.
    pub(crate) fn reach<'a>(&'a self, from: &'a str, stops_at: impl Fn(&str) -> bool) -> BTreeSet<&'a str> {
        let mut found = BTreeSet::new();
        let mut left = vec![from];
        while let Some(event) = left.pop() {
            if found.insert(event) && !stops_at(event) {
                left.extend(self.next.get(event).into_iter().flatten().map(String::as_str));
            }
        }
        found
    }

    /// Whether `to` is `from`, or can follow from it.
    pub(crate) fn leads_to(&self, from: &str, to: &str) -> bool {
        from == to || self.reachable.get(from).is_some_and(|events| events.contains(to))
    }

    /// Whether any event of `from` leads to any of `to`.
    pub(crate) fn connects(&self, from: &[String], to: &[String]) -> bool {
        from.iter().any(|from| to.iter().any(|to| self.leads_to(from, to)))
    }
}

/// The events that have this role in the catalogue.
pub(crate) fn marked(services: &[ServiceEntry], role: OutcomeKind) -> BTreeSet<String> {
    let declared = services.iter().flat_map(|entry| &entry.facts);
    declared.filter(|event| event.outcome.contains(&role)).map(|event| event.event_type.qualified_name()).collect()
}

/// The events that undo an effect.
pub(crate) fn undos(services: &[ServiceEntry]) -> BTreeSet<String> {
    let named = services.iter().flat_map(|entry| &entry.facts).filter_map(|event| event.undone_by.clone());
    marked(services, OutcomeKind::Undo).into_iter().chain(named).collect()
}
