//! The kinds of flows: those that are declared, and one for each other entry event of the catalogue.

mod prospects;
mod setbacks;

use std::collections::BTreeSet;

use sagamesh_contracts::Roles;
use sagamesh_contracts::catalogue::ServiceEntry;
use sagamesh_contracts::flow::{Flow, Step};

use crate::graph::Graph;
use prospects::Prospects;
pub(crate) use setbacks::openers;
use setbacks::{compensations, events_of, setbacks};

/// The kinds of flows, prepared once for any number of timelines.
#[derive(Debug, Clone, Default)]
pub struct Kinds {
    kinds: Vec<FlowKind>,
    declared: Vec<Flow>,
    pub(crate) services: Vec<ServiceEntry>,
    pub(crate) roles: Roles,
    pub(crate) graph: Graph,
    /// Fields that summaries leave out.
    pub(super) personal_fields: BTreeSet<String>,
}

/// One kind of flow.
#[derive(Debug, Clone)]
pub(super) struct FlowKind {
    pub(super) flow: Flow,
    /// Failures, compensations, and ends that only these lead to.
    pub(super) setbacks: BTreeSet<String>,
    /// For each effect, the steps that its `undone_by` implies: one for each setback that may call for the undo, ends first.
    pub(super) compensations: Vec<Vec<Step>>,
    pub(super) failures: BTreeSet<String>,
    pub(super) undos: BTreeSet<String>,
    pub(super) rests: BTreeSet<String>,
    pub(super) after_end: BTreeSet<String>,
    /// The ends that are not declared for this kind, and that another kind leads to. About another key, they end
    /// nothing here.
    pub(super) shared_ends: BTreeSet<String>,
    pub(super) prospects: Prospects,
}

impl Kinds {
    /// The kinds of a mesh with this catalogue. An entry event that begins none of `flows` gets a kind without steps,
    /// which any `end` of the catalogue ends.
    pub fn new(services: &[ServiceEntry], flows: &[Flow], personal_fields: BTreeSet<String>) -> Self {
        let kinds = Self { declared: flows.to_vec(), services: services.to_vec(), personal_fields, ..Self::default() };
        kinds.with_roles(&Roles::default())
    }

    /// The same kinds, with the roles that the catalogue has no place for.
    #[must_use]
    pub fn with_roles(mut self, roles: &Roles) -> Self {
        self.roles = roles.clone();
        self.graph = Graph::new(&self.services, &self.declared, roles);
        let flows = self.declared.iter().cloned().chain(self.undeclared());
        self.kinds = flows.map(|flow| self.kind_of(flow)).collect();
        self
    }

    /// The account of the events from which the kinds are derived.
    #[doc(hidden)]
    pub fn graph(&self) -> &Graph {
        &self.graph
    }

    /// The flow of each kind, the declared ones first.
    pub fn flows(&self) -> impl Iterator<Item = &Flow> {
        self.kinds.iter().map(|kind| &kind.flow)
    }

    /// Whether this event is a failure or a compensation in the kind of this name.
    pub fn is_setback(&self, kind: &str, event: &str) -> bool {
        self.kinds.iter().any(|known| known.flow.name == kind && known.setbacks.contains(event))
    }

    /// Whether this event is expected after an end.
    pub fn is_after_end(&self, event: &str) -> bool {
        self.roles.after_end.contains(event)
    }

    /// Whether an event of this name, `<domain>.<event>`, begins a flow.
    pub fn is_entry(&self, event: &str) -> bool {
        self.begun_by(event).is_some()
    }

    /// The kind that this event begins.
    pub(super) fn begun_by(&self, event: &str) -> Option<&FlowKind> {
        self.kinds.iter().find(|kind| kind.flow.entry == event)
    }

    /// Whether any kind of flow names this event, or can go on with it.
    pub fn mentions(&self, event: &str) -> bool {
        self.kinds.iter().any(|kind| events_of(&kind.flow).any(|named| named == event) || kind.goes_on_with(event))
    }

    /// A flow for each entry event that has none. `trips.trip_requested` begins a `trip`, if that name is free.
    fn undeclared(&self) -> Vec<Flow> {
        let mut entries = self.graph.entries.clone();
        entries.retain(|entry| self.declared.iter().all(|flow| flow.entry != *entry));
        let flow = |entry: &String| {
            let short = subject_of(entry);
            let is_taken = self.declared.iter().any(|flow| flow.name == short)
                || entries.iter().any(|other| other != entry && subject_of(other) == short);
            let name = if is_taken { entry } else { short };
            Flow { name: name.to_owned(), entry: entry.clone(), terminal: Vec::new(), steps: Vec::new() }
        };
        entries.iter().map(flow).collect()
    }

    fn kind_of(&self, mut flow: Flow) -> FlowKind {
        let services = &self.services;
        let mut shared_ends = BTreeSet::new();
        if flow.terminal.is_empty() {
            flow.terminal.extend(self.graph.marked_ends.iter().cloned());
            let mut others = self.graph.entries.clone();
            others.remove(&flow.entry);
            let is_shared = |end: &&String| others.iter().any(|entry| self.graph.leads_to(entry, end));
            shared_ends.extend(flow.terminal.iter().filter(is_shared).cloned());
        }
        let setbacks = setbacks(&flow, services, &self.graph);
        FlowKind {
            compensations: compensations(&flow, &self.graph, &setbacks),
            prospects: Prospects::new(&flow, &setbacks, services, &self.graph),
            failures: self.graph.failures.clone(),
            undos: self.graph.undos.clone(),
            rests: self.roles.rests.clone(),
            after_end: self.roles.after_end.clone(),
            shared_ends,
            setbacks,
            flow,
        }
    }
}

impl FlowKind {
    /// Whether a step, declared or implied, names this event.
    pub(super) fn has_step_with(&self, event: &str) -> bool {
        let mut steps = self.flow.steps.iter().chain(self.compensations.iter().flatten());
        steps.any(|step| openers(step).chain(&step.expect).any(|named| named == event))
    }

    pub(super) fn is_terminal(&self, event: &str) -> bool {
        self.flow.terminal.iter().any(|end| end == event)
    }

    /// Whether this event can advance a flow that has begun, make it give up, or lead to an undo.
    pub(super) fn goes_on_with(&self, event: &str) -> bool {
        let Prospects { advancing, giving_up, undoing, .. } = &self.prospects;
        event != self.flow.entry && [advancing, giving_up, undoing].iter().any(|events| events.contains(event))
    }
}

/// The name of an event without its domain and its last word. It only labels a kind, and decides nothing.
fn subject_of(event: &str) -> &str {
    let name = event.split_once('.').map_or(event, |(_domain, name)| name);
    name.rsplit_once('_').map_or(name, |(subject, _verb)| subject)
}
