//! Finds the events that a kind of flow needs in order to succeed, from the catalogue. No I/O.

use std::collections::BTreeSet;

use capture::Services;
use flows::graph::Graph;
use project::catalogue::Catalogue;
use sagamesh_contracts::flow::Flow as Declaration;

/// One kind of flow, with its way to success.
#[derive(Debug)]
pub struct FlowKind {
    /// Its entry, ends and steps, whether they are declared or follow from the roles.
    pub declaration: Declaration,
    /// Whether the project declares it. Otherwise it follows from the roles, and any end of the catalogue ends it.
    pub(super) is_declared: bool,
    /// The successful ends, and the events after the entry that can lead to one.
    pub needed: BTreeSet<String>,
    /// Those of them that a request or a timer can publish or schedule.
    requested: BTreeSet<String>,
}

impl FlowKind {
    pub(super) fn new(declaration: &Declaration, catalogue: &Catalogue, graph: &Graph) -> Self {
        let entry = &declaration.entry;
        let is_declared = catalogue.flows.iter().any(|flow| flow.entry == *entry && !flow.terminal.is_empty());
        let is_of_another_kind = |end: &str| {
            let sources = graph.leading_to(end, entry);
            !sources.contains(entry.as_str()) && sources.iter().any(|event| graph.entries.contains(*event))
        };
        let is_success = |end: &&String| {
            !graph.setbacks.contains(*end)
                && !graph.after_end.contains(*end)
                && (is_declared || !is_of_another_kind(end))
        };
        let ends = declaration.terminal.iter().filter(is_success);
        let mut needed = BTreeSet::from_iter(ends.flat_map(|end| graph.leading_to(end, entry)).map(str::to_owned));
        // An operator's event is a repair, on which no flow relies.
        needed.retain(|event| event != entry && (!graph.offered.contains(event) || graph.requested.contains(event)));
        Self { declaration: declaration.clone(), is_declared, requested: &needed & &graph.requested, needed }
    }

    /// Whether running subscribers lead from its entry to its success, with no request, timer or other publisher.
    ///
    /// The catalogue lists an event that a request schedules like one that it publishes. Only a run shows which are `scheduled`, and
    /// so come by themselves.
    pub fn runs_unaided(&self, catalogue: &Catalogue, running: &Services, scheduled: &[&str]) -> bool {
        let is_reaction = |event: &String| {
            let services = catalogue.services.iter().filter(|entry| running.contains_key(&entry.service));
            services.flat_map(|entry| &entry.reactions).any(|reaction| reaction.emits.contains(event))
        };
        let comes_unaided = |event: &String| {
            if is_reaction(event) { !self.requested.contains(event) } else { scheduled.contains(&event.as_str()) }
        };
        !self.needed.is_empty() && self.needed.iter().all(comes_unaided)
    }
}
