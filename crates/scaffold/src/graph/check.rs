//! Checks a catalogue for defects, using only its files. Does no I/O.

pub(crate) mod marks;
mod names;
mod undo;

use std::collections::BTreeSet;
use std::fmt;

use client::declarations::Declarations;
use flows::display_name;
use project::catalogue::Catalogue;
use sagamesh_contracts::catalogue::{Action, Reaction, ServiceEntry};
use sagamesh_contracts::{OutcomeKind, Roles};
use serde::Serialize;

use super::model::Graph;
use super::paths::{Edges, reachable};

/// An error or warning from a check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The rule that produced the finding: a stable name for scripts and waivers.
    pub rule: &'static str,
    /// Whether the finding fails the check.
    pub severity: Severity,
    /// The affected event, subscriber or flow.
    pub subject: String,
    /// A one-sentence description of the problem.
    pub detail: String,
}

/// The severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// The check fails.
    Error,
    /// The check passes; the finding may be intended.
    Warning,
}

impl Finding {
    /// A finding that fails the check.
    pub fn error(rule: &'static str, subject: impl Into<String>, detail: impl Into<String>) -> Self {
        Self { rule, severity: Severity::Error, subject: subject.into(), detail: detail.into() }
    }

    /// A finding that does not fail the check.
    pub(crate) fn warning(rule: &'static str, subject: impl Into<String>, detail: impl Into<String>) -> Self {
        Self { severity: Severity::Warning, ..Self::error(rule, subject, detail) }
    }

    /// Whether it makes the check fail.
    pub fn is_error(&self) -> bool {
        self.severity == Severity::Error
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let severity = match self.severity {
            Severity::Error => "error",
            Severity::Warning => "warning",
        };
        write!(f, "{severity} {}: {}: {}", self.rule, self.subject, self.detail)
    }
}

/// Like [`with_roles`], for a catalogue whose events have no marks.
pub fn all(catalogue: &Catalogue) -> Vec<Finding> {
    with_roles(catalogue, &Roles::default())
}

/// Runs all checks, and returns the findings in rule order.
pub fn with_roles(catalogue: &Catalogue, roles: &Roles) -> Vec<Finding> {
    let graph = Graph::new(catalogue);
    let mut findings = names::check(catalogue, &graph);
    findings.extend(endless_cycles(&graph));
    findings.extend(unconsumed(&graph, roles));
    findings.extend(unpublished(&graph));
    findings.extend(undo::check(&graph, roles));
    findings.extend(flows(&graph));
    findings.extend(unending(&graph, roles));
    findings.extend(marks::check(&graph, roles));
    findings
}

/// Turns another team's subscribers of missing services into actions. What they publish then counts as published,
/// although its cause is out of sight.
pub(crate) fn assume_fed(entry: &mut ServiceEntry, is_missing: impl Fn(&str) -> bool) {
    let unseen = entry.reactions.extract_if(.., |reaction| is_missing(Roles::owner(&reaction.on)));
    entry.actions.extend(unseen.map(|reaction| Action { name: reaction.subscriber, emits: reaction.emits }));
}

/// Like [`with_roles`], without the findings that concern only `theirs`, which is a part of the catalogue.
pub(super) fn without_theirs(mut catalogue: Catalogue, roles: &Roles, mut theirs: Declarations) -> Vec<Finding> {
    let known: BTreeSet<String> = catalogue.services.iter().map(|entry| entry.service.clone()).collect();
    for entry in catalogue.services.iter_mut().filter(|entry| theirs.catalogue.services.contains(entry)) {
        assume_fed(entry, |service| !known.contains(service));
    }
    let known: BTreeSet<String> = theirs.catalogue.services.iter().map(|entry| entry.service.clone()).collect();
    theirs.catalogue.services.iter_mut().for_each(|entry| assume_fed(entry, |service| !known.contains(service)));
    let theirs = with_roles(&theirs.catalogue, &theirs.roles);
    with_roles(&catalogue, roles).into_iter().filter(|finding| !theirs.contains(finding)).collect()
}

fn endless_cycles(graph: &Graph) -> Vec<Finding> {
    let endless = graph.cycles.iter().filter(|cycle| !cycle.ends);
    let finding = |cycle: &super::model::Cycle| {
        let detail = "these events cause each other, and no subscriber among them has an at_most_per_key that ends it; \
                      if one schedules the next round, declare its `publishes![..].recurring()`";
        Finding::error("endless-cycle", cycle.events.join(", "), detail)
    };
    endless.map(finding).collect()
}

/// Events without a subscriber. Only a failure in an open flow needs one: any other may be published for other teams.
fn unconsumed(graph: &Graph, roles: &Roles) -> Vec<Finding> {
    let mut findings = Vec::new();
    for event in graph.events.iter().filter(|event| graph.subscribers_of(&event.name).next().is_none()) {
        if event.is(OutcomeKind::End) || roles.rests.contains(&event.name) || roles.after_end.contains(&event.name) {
            continue;
        }
        if event.is(OutcomeKind::Failure) {
            findings.push(Finding::error("unheard-failure", &event.name, "this failure event has no subscriber"));
        } else if !event.is(OutcomeKind::Undo) {
            findings.push(Finding::warning("unheard-fact", &event.name, "no service here subscribes to it"));
        }
    }
    findings
}

/// Finds events without a publisher, and reactions that therefore never run.
fn unpublished(graph: &Graph) -> Vec<Finding> {
    let mut findings = Vec::new();
    let edges = graph.edges();
    let actions = graph.publishers.iter().filter(|publisher| publisher.on.is_none());
    let roots: Vec<&str> = actions.flat_map(|publisher| publisher.emits.iter().map(String::as_str)).collect();
    let is_published =
        |event: &str| roots.contains(&event) || roots.iter().any(|root| reachable(root, &edges).contains(event));
    for event in &graph.events {
        if graph.publishers_of(&event.name).next().is_none() {
            findings.push(Finding::error("unsaid-fact", &event.name, "it is declared, and nothing publishes it"));
        }
    }
    for subscriber in &graph.publishers {
        let Some(on) = &subscriber.on else { continue };
        if graph.event(on).is_some() && !is_published(on) {
            let detail = format!("no request or timer leads to {}, so it never runs", display_name(on));
            findings.push(Finding::error(
                "unfed-subscriber",
                format!("{}/{}", subscriber.service, subscriber.name),
                detail,
            ));
        }
    }
    findings
}

/// An event and all that can follow it. That includes what its publisher schedules for itself beside it, such as a deadline.
fn following<'a>(graph: &'a Graph, edges: &Edges<'a>, event: &'a str) -> BTreeSet<&'a str> {
    let mut found = BTreeSet::from([event]);
    for publisher in graph.publishers_of(event) {
        let is_for_itself = |other: &&str| graph.subscribers_of(other).any(|it| it.service == publisher.service);
        found.extend(publisher.emits.iter().map(String::as_str).filter(is_for_itself));
    }
    let later: Vec<&str> = found.iter().flat_map(|event| reachable(event, edges)).collect();
    found.extend(later);
    found
}

fn recurs(graph: &Graph, events: &BTreeSet<&str>) -> bool {
    let mut subscribers = events.iter().flat_map(|event| graph.subscribers_of(event));
    subscribers.any(|subscriber| subscriber.at_most_per_key == Some(Reaction::RECURRING))
}

/// Finds the flows without declared steps that would all be stuck: they neither end, nor rest, nor recur.
fn unending(graph: &Graph, roles: &Roles) -> Vec<Finding> {
    let mut findings = Vec::new();
    let edges = graph.edges_in_flow();
    let marked = graph.events.iter().filter(|event| event.is(OutcomeKind::End)).map(|event| &event.name);
    let ends: BTreeSet<&String> = marked.chain(graph.flows.iter().flat_map(|flow| &flow.terminal)).collect();
    for entry in graph.events.iter().filter(|event| event.is(OutcomeKind::Entry)) {
        let has_steps = graph.flows.iter().any(|flow| flow.entry == entry.name && !flow.steps.is_empty());
        let reached = following(graph, &edges, &entry.name);
        let settles = ends.iter().copied().chain(&roles.rests).any(|event| reached.contains(event.as_str()));
        // Without any end, the flow's other services are probably another team's.
        if ends.is_empty() || has_steps || settles || recurs(graph, &reached) {
            continue;
        }
        let detail = "no subscriber leads from it to an end: if its flow waits for a request, mark the event at which \
                      it waits with `rests`";
        findings.push(Finding::warning("no-end", &entry.name, detail));
    }
    findings
}

/// Checks that the services can carry out the declared flows.
fn flows(graph: &Graph) -> Vec<Finding> {
    let mut findings = Vec::new();
    let edges = graph.edges();
    // A webhook, an approval or a cancellation may arrive at any point of a flow.
    let requested: BTreeSet<&str> = graph.continuations().flat_map(|event| following(graph, &edges, event)).collect();
    for flow in &graph.flows {
        if !graph.is_entry(&flow.entry) {
            findings.push(Finding::error("flow-entry", &flow.name, format!("{} is not an entry event", flow.entry)));
        }
        findings.extend(names::of_flow(graph, flow));
        let reached = following(graph, &edges, &flow.entry);
        // A recurring flow may end by any later request, even one that publishes an entry event.
        let is_recurring = recurs(graph, &reached);
        let is_reached = |end: &str| {
            reached.contains(end)
                || requested.contains(end)
                || is_recurring && graph.publishers_of(end).next().is_some()
        };
        for end in flow.terminal.iter().filter(|end| !is_reached(end)) {
            findings.push(Finding::error("flow-end", &flow.name, format!("{end} cannot be reached from its entry")));
        }
        for step in &flow.steps {
            let openers = std::iter::once(&step.after).chain(&step.given);
            let triggers: BTreeSet<&str> = openers.flat_map(|event| following(graph, &edges, event)).collect();
            let is_trigger = |event: &String| triggers.contains(event.as_str()) || requested.contains(event.as_str());
            let settles = |emits: &[String]| emits.iter().any(|emitted| step.expect.contains(emitted));
            let able = graph.publishers.iter().filter(|publisher| publisher.service == step.owner);
            let mut able = able.filter(|publisher| publisher.on.as_ref().is_none_or(is_trigger));
            if !able.any(|publisher| settles(&publisher.emits)) {
                let detail = format!(
                    "{} owes {} after {}, and cannot publish it",
                    step.owner,
                    step.expect.join(" or "),
                    step.after
                );
                findings.push(Finding::error("flow-step", &flow.name, detail));
            }
        }
    }
    findings
}
