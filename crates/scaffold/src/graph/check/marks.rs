//! Finds the marks `rests`, `after_end` and `offered` on events for which they make no sense.

use cli_base::names::advice;
use sagamesh_contracts::{OutcomeKind, Roles};

use super::Finding;
use crate::graph::model::{EventNode, Graph};

pub(crate) fn check(graph: &Graph, roles: &Roles) -> Vec<Finding> {
    let mut findings = unknown(graph, roles);
    for event in &graph.events {
        if roles.rests.contains(&event.name) {
            findings.extend(rests(graph, event));
        }
        if roles.after_end.contains(&event.name) && !graph.events.iter().any(|other| other.is(OutcomeKind::End)) {
            let detail = "it is marked `after_end`, and no event here ends a flow: mark one as `end`";
            findings.push(Finding::warning("mark-after-end", &event.name, detail));
        }
        if roles.offered.contains(&event.name) {
            findings.extend(offered(graph, event));
        }
    }
    findings
}

fn unknown(graph: &Graph, roles: &Roles) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (mark, events) in roles.marks() {
        for event in events.iter().filter(|event| graph.event(event).is_none()) {
            let advice = advice(event, graph.events.iter().map(|known| known.name.as_str()));
            let detail = format!("it is marked `{mark}`, and no service declares it: {advice}");
            findings.push(Finding::error("unknown-fact", event, detail));
        }
    }
    findings
}

fn rests(graph: &Graph, event: &EventNode) -> Option<Finding> {
    if event.is(OutcomeKind::End) {
        let detail = "it is an end, and a flow that has ended waits for nobody: remove `rests`, and mark the events \
                      that may follow with `after_end`";
        return Some(Finding::error("mark-rests", &event.name, detail));
    }
    let detail = "a flow rests at it, and no request here continues a flow: declare the operation or publisher that \
                  does, or remove `rests`";
    graph.continuations().next().is_none().then(|| Finding::warning("mark-rests", &event.name, detail))
}

fn offered(graph: &Graph, event: &EventNode) -> Option<Finding> {
    let service = &event.service;
    if graph.publishers_of(&event.name).all(|publisher| publisher.name != Roles::OPERATOR) {
        let action = Roles::OPERATOR;
        let detail = format!("it is marked `offered`: list it in the action `{action}` of catalogue/{service}.json");
        return Some(Finding::error("mark-offered", &event.name, detail));
    }
    let reports_a_change =
        [OutcomeKind::Effect, OutcomeKind::Undo, OutcomeKind::End].into_iter().any(|role| event.is(role));
    let is_handled = graph.subscribers_of(&event.name).any(|subscriber| subscriber.service == *service);
    let detail = format!(
        "{service} does not subscribe to it, so its own state stays as it is when an operator publishes it: offer a \
         request that {service} handles"
    );
    (reports_a_change && !is_handled).then(|| Finding::warning("mark-offered", &event.name, detail))
}
