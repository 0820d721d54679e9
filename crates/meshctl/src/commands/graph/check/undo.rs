//! Finds effects that would not be undone when their flow fails.

use contracts::OutcomeKind;
use flows::display_name;

use super::Finding;
use crate::commands::graph::model::{FactNode, Graph};
use crate::commands::graph::paths::{Edges, reachable};

/// Checks that for every path from an entry through an effect to a failure, the effect's undo is reachable from the failure.
pub(super) fn check(graph: &Graph) -> Vec<Finding> {
    let edges = graph.edges();
    let mut findings = Vec::new();
    for effect in graph.facts.iter().filter(|event| event.is(OutcomeKind::Effect)) {
        let Some(undo) = effect.undone_by.as_deref() else {
            findings.push(Finding::error(
                "undo-missing",
                &effect.fact,
                "it is an effect and names no event that undoes it",
            ));
            continue;
        };
        match graph.fact(undo) {
            None => {
                let detail = format!("its undo event {undo} is not declared by any service");
                findings.push(Finding::error("undo-missing", &effect.fact, detail));
            }
            Some(event) if !event.is(OutcomeKind::Undo) => {
                let detail = format!("its undo event {undo} is not declared as an undo");
                findings.push(Finding::error("undo-missing", &effect.fact, detail));
            }
            Some(_) => findings.extend(unreachable(graph, &edges, effect, undo)),
        }
    }
    findings.extend(dead_ends(graph, &edges));
    findings
}

fn unreachable(graph: &Graph, edges: &Edges<'_>, effect: &FactNode, undo: &str) -> Vec<Finding> {
    let after = reachable(&effect.fact, edges);
    let failures =
        graph.facts.iter().filter(|event| event.is(OutcomeKind::Failure) && after.contains(event.fact.as_str()));
    let stranded = failures.filter(|failure| failure.fact != undo && !reachable(&failure.fact, edges).contains(undo));
    stranded
        .map(|failure| {
            let detail = format!(
                "after {} nothing leads to {}, which undoes it",
                display_name(&failure.fact),
                display_name(undo)
            );
            Finding::error("undo-unreachable", &effect.fact, detail)
        })
        .collect()
}

/// Finds failures from which no terminal event is reachable. Skipped if the catalogue has no terminal events.
fn dead_ends(graph: &Graph, edges: &Edges<'_>) -> Vec<Finding> {
    let ends: Vec<&str> =
        graph.facts.iter().filter(|event| event.is(OutcomeKind::End)).map(|event| event.fact.as_str()).collect();
    if ends.is_empty() {
        return Vec::new();
    }
    let failures = graph.facts.iter().filter(|event| event.is(OutcomeKind::Failure) && !event.is(OutcomeKind::End));
    let consumed = failures.filter(|event| graph.subscribers_of(&event.fact).next().is_some());
    consumed
        .filter(|failure| {
            let after = reachable(&failure.fact, edges);
            !ends.iter().any(|end| after.contains(end))
        })
        .map(|failure| Finding::error("no-end", &failure.fact, "no end of a flow can be reached after it"))
        .collect()
}
