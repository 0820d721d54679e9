//! Finds the events that mean that a flow will not succeed, and the undos that they call for.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use sagamesh_contracts::Roles;
use sagamesh_contracts::catalogue::ServiceEntry;
use sagamesh_contracts::flow::{Flow, Step};

use crate::graph::Graph;

/// How long an undo may take that no step declares. It is the default of a step.
const UNDO_WITHIN: Duration = Duration::from_secs(30);

/// For each effect, the steps that its `undone_by` implies: one for each setback that may call for the undo, ends
/// first.
pub(super) fn compensations(flow: &Flow, graph: &Graph, setbacks: &BTreeSet<String>) -> Vec<Vec<Step>> {
    let undos: BTreeMap<String, &String> =
        graph.effects.iter().filter_map(|(effect, undo)| Some((effect.clone(), undo.as_ref()?))).collect();
    let is_cause = |event: &&String| flow.terminal.contains(event) || undos.values().all(|undo| undo != event);
    let mut causes: Vec<&String> = setbacks.iter().filter(is_cause).collect();
    causes.sort_by_key(|event| !flow.terminal.contains(event));
    // A step that accepts another event of the same service in place of the undo allows the effect to stay.
    let is_optional = |undo: &String| {
        let offering = flow.steps.iter().filter(|step| step.expect.contains(undo));
        offering.flat_map(|step| &step.expect).any(|other| other != undo && Roles::owner(other) == Roles::owner(undo))
    };
    let steps = |(effect, undo): (&String, &&String)| {
        let step = |cause: &&String| Step {
            after: effect.clone(),
            given: Some((*cause).clone()),
            expect: vec![(*undo).clone()],
            within: UNDO_WITHIN,
            owner: Roles::owner(undo).to_owned(),
        };
        causes.iter().filter(|cause| **cause != effect).map(step).collect()
    };
    undos.iter().filter(|(_, undo)| !is_optional(undo)).map(steps).collect()
}

/// The events that a flow's declaration names.
pub(super) fn events_of(flow: &Flow) -> impl Iterator<Item = &String> {
    flow.steps.iter().flat_map(|step| openers(step).chain(&step.expect)).chain(&flow.terminal)
}

pub(crate) fn openers(step: &Step) -> impl Iterator<Item = &String> {
    std::iter::once(&step.after).chain(&step.given)
}

/// The events that mean that a flow will not succeed: the catalogue's failures and compensations, and those that the
/// steps imply.
pub(super) fn setbacks(flow: &Flow, services: &[ServiceEntry], graph: &Graph) -> BTreeSet<String> {
    let declared = || services.iter().flat_map(|service| &service.events);
    let Graph { undos, effects, .. } = graph;
    let mut setbacks = graph.setbacks.clone();
    let is_undeclared = |name: &str| declared().all(|event| event.event_type.qualified_name() != name);
    setbacks.extend(events_of(flow).filter(|event| is_undeclared(event) && looks_like_setback(flow, event)).cloned());
    // Add the events that trigger a compensation, other than the effect that is compensated.
    let compensations = flow.steps.iter().filter(|step| step.expect.iter().all(|event| undos.contains(event)));
    let unexplained = compensations.filter(|step| !openers(step).any(|event| setbacks.contains(event)));
    let trigger = |step| openers(step).filter(|event| !effects.contains_key(*event) && **event != flow.entry).last();
    let triggers: Vec<String> = unexplained.filter_map(trigger).cloned().collect();
    setbacks.extend(triggers);
    // If a flow has only one terminal event, that event also marks success.
    if flow.terminal.len() > 1 {
        let after_setback = flow.steps.iter().filter(|step| openers(step).any(|event| setbacks.contains(event)));
        let ends = after_setback.filter(|step| step.expect.len() == 1).flat_map(|step| &step.expect);
        let ends: Vec<String> = ends.filter(|end| flow.terminal.contains(end)).cloned().collect();
        setbacks.extend(ends);
    }
    setbacks
}

/// Guesses whether an event that the catalogue lacks is a setback. It is if it is the `given` of a step that expects a
/// non-terminal event, or if it leads only to terminal events that are such a `given`.
fn looks_like_setback(flow: &Flow, event: &str) -> bool {
    let is_join = |step: &&Step| step.expect.iter().all(|owed| flow.terminal.contains(owed));
    let is_given = |step: &Step, event: &str| step.given.as_deref() == Some(event) && step.after != event;
    let given = |event: &str| flow.steps.iter().filter(|step| !is_join(step)).any(|step| is_given(step, event));
    let mut only = flow.steps.iter().filter(|step| step.after == event && step.given.is_none()).peekable();
    given(event) || only.peek().is_some() && only.all(|step| is_join(&step) && step.expect.iter().all(|end| given(end)))
}
