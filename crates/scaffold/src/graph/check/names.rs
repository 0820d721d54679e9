//! Finds unknown and duplicate names, and events that belong to another service.

use std::collections::BTreeSet;

use cli_base::names::advice;
use project::catalogue::Catalogue;
use sagamesh_contracts::catalogue::Reaction;
use sagamesh_contracts::{Flow, OutcomeKind};

use super::{Finding, Severity};
use crate::graph::model::{EventNode, Graph};

pub(super) fn check(catalogue: &Catalogue, graph: &Graph) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut services = BTreeSet::new();
    let mut names = BTreeSet::new();
    for entry in &catalogue.services {
        let service = &entry.service;
        if !services.insert(service) {
            findings.push(Finding::error("service-twice", service, "two files describe it"));
        }
        for event in entry.events.iter().filter(|event| event.event_type.domain != *service) {
            let detail = format!("{service} declares it, and only {} may publish it", event.event_type.domain);
            findings.push(Finding::error("foreign-fact", event.event_type.qualified_name(), detail));
        }
        for reaction in &entry.reactions {
            let name = format!("{service}/{}", reaction.subscriber);
            if !names.insert(name.clone()) {
                findings.push(Finding::error("subscriber-twice", &name, "the inbox could not tell them apart"));
            }
            findings.extend(majors(graph, &name, reaction));
        }
        let actions = entry.actions.iter().map(|action| (&action.name, &action.emits));
        let reactions = entry.reactions.iter().map(|reaction| (&reaction.subscriber, &reaction.emits));
        for (publisher, event) in
            actions.chain(reactions).flat_map(|(name, emits)| emits.iter().map(move |event| (name, event)))
        {
            findings.extend(emitted(graph, service, publisher, event));
        }
    }
    // A project that only publishes notes for other teams has no flow to begin.
    let has_flow = graph.events.iter().flat_map(|event| &event.outcome).any(|role| *role != OutcomeKind::Note);
    if has_flow && !graph.events.iter().any(|event| event.is(OutcomeKind::Entry)) {
        // Without an entry event, every path check would pass vacuously.
        findings.push(Finding::error("no-entry", "catalogue", "no event begins a flow"));
    }
    findings
}

/// Checks the events that a flow's steps name. A step that a misspelt event opens would never be late.
pub(super) fn of_flow(graph: &Graph, flow: &Flow) -> Vec<Finding> {
    let named = flow.steps.iter().flat_map(|step| std::iter::once(&step.after).chain(&step.given).chain(&step.expect));
    let unknown: BTreeSet<&String> = named.filter(|event| graph.event(event).is_none()).collect();
    let finding = |event: &String| {
        let advice = advice(event, graph.events.iter().map(|known| known.name.as_str()));
        let detail = format!("a step names {event}, which no service declares: {advice}");
        // The catalogue of another team may not have been named.
        let is_ours = graph.events.iter().any(|known| event.split('.').next() == Some(known.service.as_str()));
        let severity = if is_ours || advice.ends_with('?') { Severity::Error } else { Severity::Warning };
        Finding { severity, ..Finding::error("unknown-fact", &flow.name, detail) }
    };
    unknown.into_iter().map(finding).collect()
}

/// Checks that a subscriber reads exactly one major version, and that this version is published.
fn majors(graph: &Graph, name: &str, reaction: &Reaction) -> Vec<Finding> {
    let mut findings = Vec::new();
    let Some(event) = graph.event(&reaction.on) else {
        let detail = format!("it subscribes to {}, which no service declares", reaction.on);
        return vec![Finding::error("unknown-fact", name, detail)];
    };
    for major in reaction.majors.iter().filter(|major| !event.majors.contains(major)) {
        let detail = format!("it reads version {major} of {}, which no service publishes", reaction.on);
        findings.push(Finding::error("unpublished-major", name, detail));
    }
    if reaction.majors.is_empty() {
        findings.push(Finding::error("unpublished-major", name, format!("it reads no version of {}", reaction.on)));
    }
    if reaction.majors.len() > 1 {
        let detail = format!("it reads several versions of {}, and would handle one occurrence twice", reaction.on);
        findings.push(Finding::error("two-majors", name, detail));
    }
    findings.extend(upcasts(event, name, reaction));
    findings
}

/// Checks that a subscriber upcasts only older major versions, and all of those that are still published.
fn upcasts(event: &EventNode, name: &str, reaction: &Reaction) -> Vec<Finding> {
    let [read] = reaction.majors[..] else { return Vec::new() };
    let mut findings = Vec::new();
    for major in reaction.lifts.iter().filter(|major| **major >= read) {
        let detail = format!("it upcasts version {major} of {}, and reads version {read}", reaction.on);
        findings.push(Finding::error("lifts-newer", name, detail));
    }
    for major in event.majors.iter().filter(|major| **major < read && !reaction.lifts.contains(major)) {
        let detail = format!(
            "it reads version {read} of {} and does not upcast version {major}: the events of builds that know no newer one, \
             stored or new, become its dead letters",
            reaction.on
        );
        findings.push(Finding::error("unlifted-major", name, detail));
    }
    findings
}

fn emitted(graph: &Graph, service: &str, publisher: &str, event: &str) -> Option<Finding> {
    let name = format!("{service}/{publisher}");
    match graph.event(event) {
        None => Some(Finding::error("unknown-fact", name, format!("it publishes {event}, which no service declares"))),
        Some(declared) if declared.service != service => {
            let detail = format!("it publishes {event}, which belongs to {}", declared.service);
            Some(Finding::error("foreign-fact", name, detail))
        }
        Some(_) => None,
    }
}
