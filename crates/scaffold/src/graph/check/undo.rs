//! Finds effects that would not be undone when their flow fails.

use flows::display_name;
use sagamesh_contracts::{OutcomeKind, Roles};

use super::Finding;
use crate::graph::model::{EventNode, Graph, Publisher};
use crate::graph::paths::{Edges, reachable};

/// Checks that for every path from an entry through an effect to a failure, the effect's undo is reachable from the failure.
pub(super) fn check(graph: &Graph, roles: &Roles) -> Vec<Finding> {
    let edges = graph.edges_over_rests(roles);
    // A failure that is expected after the end calls for neither an undo nor another end.
    let is_failure = |event: &&EventNode| event.is(OutcomeKind::Failure) && !roles.after_end.contains(&event.name);
    let failures: Vec<&EventNode> = graph.events.iter().filter(is_failure).collect();
    let mut findings = Vec::new();
    for effect in graph.events.iter().filter(|event| event.is(OutcomeKind::Effect)) {
        let Some(undo) = effect.undone_by.as_deref() else {
            findings.push(Finding::error(
                "undo-missing",
                &effect.name,
                "it is an effect and names no event that undoes it",
            ));
            continue;
        };
        match graph.event(undo) {
            None => {
                let detail = format!("its undo event {undo} is not declared by any service");
                findings.push(Finding::error("undo-missing", &effect.name, detail));
            }
            Some(event) if !event.is(OutcomeKind::Undo) => {
                let detail = format!("its undo event {undo} is not declared as an undo");
                findings.push(Finding::error("undo-missing", &effect.name, detail));
            }
            Some(_) => findings.extend(unreachable(graph, &edges, &failures, effect, undo)),
        }
    }
    findings.extend(dead_ends(graph, &edges, &failures));
    findings
}

fn unreachable(
    graph: &Graph,
    edges: &Edges<'_>,
    failures: &[&EventNode],
    effect: &EventNode,
    undo: &str,
) -> Vec<Finding> {
    // The failure of a linked flow does not undo the effects of the flow that started it.
    let after = reachable(&effect.name, &graph.edges_in_flow());
    failures
        .iter()
        .filter(|failure| after.contains(failure.name.as_str()))
        .filter(|failure| failure.name != undo && !reachable(&failure.name, edges).contains(undo))
        .filter(|failure| !ends_the_undoing(graph, edges, failure, undo))
        .map(|failure| {
            let detail = format!(
                "after {} nothing leads to {}, which undoes it",
                display_name(&failure.name),
                display_name(undo)
            );
            Finding::error("undo-unreachable", &effect.name, detail)
        })
        .collect()
}

/// Whether a failure is the end that reports a compensation, rather than its cause: it is published after the undo,
/// together with it, or upon an earlier failure, which is checked by itself.
fn ends_the_undoing(graph: &Graph, edges: &Edges<'_>, failure: &EventNode, undo: &str) -> bool {
    let is_compensating = |publisher: &Publisher| {
        let consumed = publisher.on.as_deref().and_then(|event| graph.event(event));
        publisher.emits.iter().any(|event| event == undo) || consumed.is_some_and(|it| it.is(OutcomeKind::Failure))
    };
    let follows_undo = reachable(undo, edges).contains(failure.name.as_str());
    failure.is(OutcomeKind::End) && (follows_undo || graph.publishers_of(&failure.name).all(is_compensating))
}

/// Finds failures from which no terminal event is reachable. Skipped if the catalogue has no terminal events.
fn dead_ends(graph: &Graph, edges: &Edges<'_>, failures: &[&EventNode]) -> Vec<Finding> {
    let ends: Vec<&str> =
        graph.events.iter().filter(|event| event.is(OutcomeKind::End)).map(|event| event.name.as_str()).collect();
    if ends.is_empty() {
        return Vec::new();
    }
    let failures = failures.iter().filter(|event| !event.is(OutcomeKind::End));
    let consumed = failures.filter(|event| graph.subscribers_of(&event.name).next().is_some());
    consumed
        .filter(|failure| {
            let after = reachable(&failure.name, edges);
            !ends.iter().any(|end| after.contains(end))
        })
        .map(|failure| Finding::error("no-end", &failure.name, "no end of a flow can be reached after it"))
        .collect()
}
