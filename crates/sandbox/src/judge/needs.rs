//! Finds the events that a kind of flow needs in order to succeed, from the catalogue. No I/O.

use std::collections::BTreeSet;

use contracts::catalogue::Reaction;
use contracts::flow::Flow as Declaration;
use contracts::{OutcomeKind, Roles};
use project::catalogue::Catalogue;
use replay::Services;

/// One kind of flow, with its way to success.
#[derive(Debug)]
pub struct Kind {
    /// Its entry, ends and steps, whether they are declared or follow from the roles.
    pub declaration: Declaration,
    /// Whether the project declares it. Otherwise it follows from the roles, and any end of the catalogue ends it.
    pub(super) is_declared: bool,
    /// The successful ends, and the events after the entry that can lead to one.
    pub needed: BTreeSet<String>,
}

impl Kind {
    pub(super) fn new(declaration: &Declaration, catalogue: &Catalogue, roles: &Roles) -> Self {
        let entry = &declaration.entry;
        let is_declared = catalogue.flows.iter().any(|flow| flow.entry == *entry && !flow.terminal.is_empty());
        let is_of_another_kind = |end: &str| {
            let sources = leading_to(end, entry, catalogue);
            !sources.contains(entry) && sources.iter().any(|event| has_role(event, &[OutcomeKind::Entry], catalogue))
        };
        let is_success = |end: &&String| {
            !is_setback(end, catalogue) && !roles.after_end.contains(*end) && (is_declared || !is_of_another_kind(end))
        };
        let ends = declaration.terminal.iter().filter(is_success);
        let mut needed: BTreeSet<String> = ends.flat_map(|end| leading_to(end, entry, catalogue)).collect();
        // An operator's event is a repair, on which no flow relies.
        needed.retain(|event| event != entry && (!roles.offered.contains(event) || is_requested(event, catalogue)));
        Self { declaration: declaration.clone(), is_declared, needed }
    }

    /// Whether running subscribers lead from its entry to its success, with no request, timer or other publisher.
    pub fn runs_unaided(&self, catalogue: &Catalogue, running: &Services) -> bool {
        let is_reaction = |event: &String| {
            let services = catalogue.services.iter().filter(|entry| running.contains_key(&entry.service));
            services.flat_map(|entry| &entry.reactions).any(|reaction| reaction.emits.contains(event))
        };
        !self.needed.is_empty() && self.needed.iter().all(|it| is_reaction(it) && !is_requested(it, catalogue))
    }
}

/// Whether an event is declared as a failure or an undo.
pub fn is_setback(event: &str, catalogue: &Catalogue) -> bool {
    has_role(event, &[OutcomeKind::Undo, OutcomeKind::Failure], catalogue)
}

fn has_role(event: &str, roles: &[OutcomeKind], catalogue: &Catalogue) -> bool {
    catalogue.event(event).is_some_and(|event| event.outcome.iter().any(|role| roles.contains(role)))
}

/// Whether a request or a timer can publish an event.
fn is_requested(event: &String, catalogue: &Catalogue) -> bool {
    let mut actions = catalogue.services.iter().flat_map(|entry| &entry.actions);
    actions.any(|action| action.name != Roles::OPERATOR && action.emits.contains(event))
}

/// An event and those from which subscribers can lead to it, back to `entry`.
fn leading_to(end: &str, entry: &str, catalogue: &Catalogue) -> BTreeSet<String> {
    let reactions: Vec<&Reaction> = catalogue.services.iter().flat_map(|service| &service.reactions).collect();
    let mut found = BTreeSet::new();
    let mut next = vec![end.to_owned()];
    while let Some(event) = next.pop() {
        if found.insert(event.clone()) && event != entry {
            next.extend(reactions.iter().filter(|it| it.emits.contains(&event)).map(|it| it.on.clone()));
        }
    }
    found
}
