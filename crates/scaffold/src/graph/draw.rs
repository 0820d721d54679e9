//! Renders the graph as Mermaid or Graphviz. Does no I/O.

use std::fmt::Write;

use flows::display_name;
use sagamesh_contracts::OutcomeKind;
use sagamesh_contracts::catalogue::Reaction;

use super::model::{EventNode, Graph, Publisher};

/// Renders a Mermaid flowchart: services as boxes, events as ovals, and subscribers, requests and timers as rectangles.
pub(super) fn mermaid(graph: &Graph) -> String {
    let mut out = String::from("flowchart LR\n");
    for service in services(graph) {
        let _ = writeln!(out, "  subgraph {}[{service}]", id("service", service));
        for publisher in graph.publishers.iter().filter(|publisher| publisher.service == service) {
            let _ = writeln!(out, "    {}[\"{}\"]", publisher_id(publisher), publisher.name);
        }
        for event in graph.events.iter().filter(|event| event.service == service) {
            let _ = writeln!(out, "    {}([\"{}\"])", id("fact", &event.name), display_name(&event.name));
        }
        let _ = writeln!(out, "  end");
    }
    for (from, to, bounded) in arrows(graph) {
        let arrow = if bounded.is_some() { "-.->" } else { "-->" };
        let label = bounded.map(|times| format!("|{}|", bound_label(times))).unwrap_or_default();
        let _ = writeln!(out, "  {from} {arrow}{label} {to}");
    }
    for (name, style, role) in CLASSES {
        let events: Vec<String> =
            graph.events.iter().filter(|event| event.is(role)).map(|event| id("fact", &event.name)).collect();
        if !events.is_empty() {
            let _ = writeln!(out, "  classDef {name} {style}\n  class {} {name}", events.join(","));
        }
    }
    out
}

/// The style of each event role. Roles differ in line style, never in colour alone.
const CLASSES: [(&str, &str, OutcomeKind); 3] = [
    ("failure", "stroke:#b3261e,stroke-dasharray:4 2", OutcomeKind::Failure),
    ("undo", "stroke:#8a5a00,stroke-dasharray:1 2", OutcomeKind::Undo),
    ("ending", "stroke-width:3px", OutcomeKind::End),
];

/// A digraph with one cluster for each service.
pub(super) fn dot(graph: &Graph) -> String {
    let mut out = String::from("digraph mesh {\n  rankdir=LR;\n  node [fontname=\"sans-serif\"];\n");
    for service in services(graph) {
        let _ = writeln!(out, "  subgraph \"cluster_{service}\" {{\n    label=\"{service}\";");
        for publisher in graph.publishers.iter().filter(|publisher| publisher.service == service) {
            let _ = writeln!(out, "    {} [shape=box, label=\"{}\"];", publisher_id(publisher), publisher.name);
        }
        for event in graph.events.iter().filter(|event| event.service == service) {
            let _ = writeln!(
                out,
                "    {} [label=\"{}\"{}];",
                id("fact", &event.name),
                display_name(&event.name),
                dot_style(event)
            );
        }
        let _ = writeln!(out, "  }}");
    }
    for (from, to, bounded) in arrows(graph) {
        let style = bounded.map(|times| format!(" [style=dashed, label=\"{}\"]", bound_label(times)));
        let _ = writeln!(out, "  {from} -> {to}{};", style.unwrap_or_default());
    }
    out.push_str("}\n");
    out
}

fn dot_style(event: &EventNode) -> &'static str {
    if event.is(OutcomeKind::Failure) {
        ", style=dashed"
    } else if event.is(OutcomeKind::End) {
        ", peripheries=2"
    } else if event.is(OutcomeKind::Undo) {
        ", style=dotted"
    } else {
        ""
    }
}

/// The arrows from each event to its subscribers, and from each publisher to its events, with the publisher's `at_most_per_key`.
fn arrows(graph: &Graph) -> Vec<(String, String, Option<u32>)> {
    let of = |publisher: &Publisher| -> Vec<(String, String, Option<u32>)> {
        let me = publisher_id(publisher);
        let consumed = publisher.on.iter().map(|event| (id("fact", event), me.clone(), None));
        let published = publisher.emits.iter().map(|event| (me.clone(), id("fact", event), publisher.at_most_per_key));
        consumed.chain(published).collect()
    };
    graph.publishers.iter().flat_map(of).collect()
}

/// Describes a subscriber's `at_most_per_key`.
pub(super) fn bound_label(times: u32) -> String {
    if times == Reaction::RECURRING { "recurring".to_owned() } else { format!("at most {times} for a key") }
}

/// The services in the order of the catalogue.
pub(super) fn services(graph: &Graph) -> Vec<&str> {
    let mut names: Vec<&str> = Vec::new();
    let all = graph
        .events
        .iter()
        .map(|event| &event.service)
        .chain(graph.publishers.iter().map(|publisher| &publisher.service));
    for service in all {
        if !names.contains(&service.as_str()) {
            names.push(service);
        }
    }
    names
}

fn publisher_id(publisher: &Publisher) -> String {
    id("by", &format!("{}_{}", publisher.service, publisher.name))
}

/// A node id that is valid unquoted in both Mermaid and Graphviz.
fn id(kind: &str, name: &str) -> String {
    let plain = |character: char| if character.is_ascii_alphanumeric() { character } else { '_' };
    format!("{kind}_{}", name.chars().map(plain).collect::<String>())
}
