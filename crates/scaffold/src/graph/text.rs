//! Renders the graph as plain text.

use std::fmt;

use cli_base::output::table;
use flows::display_name;
use sagamesh_contracts::catalogue::Reaction;
use sagamesh_contracts::{OutcomeKind, Roles};

use super::check::Finding;
use super::draw::{bound_label, services};
use super::model::{Bound, Cycle, EventNode, Graph, Publisher};

impl fmt::Display for Graph {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for service in services(self) {
            writeln!(f, "{service}")?;
            let rows: Vec<[String; 3]> =
                self.publishers.iter().filter(|publisher| publisher.service == service).map(row).collect();
            f.write_str(&table("  ", rows))?;
            for event in self.events.iter().filter(|event| event.service == service) {
                writeln!(f, "  {}", about(self, event))?;
            }
            writeln!(f)?;
        }
        cycles(f, &self.cycles)
    }
}

fn row(publisher: &Publisher) -> [String; 3] {
    let on = match &publisher.on {
        Some(event) => format!("on {}", display_name(event)),
        None if publisher.name == Roles::OPERATOR => "an operator".to_owned(),
        None => "request or timer".to_owned(),
    };
    let published: Vec<String> = publisher.emits.iter().map(|event| display_name(event)).collect();
    let publishes = if published.is_empty() {
        "publishes nothing".to_owned()
    } else {
        format!("publishes {}", published.join(" or "))
    };
    let bound = publisher.at_most_per_key.map(|times| format!(", {}", bound_label(times))).unwrap_or_default();
    [publisher.name.clone(), on, publishes + &bound]
}

/// Describes an event: its roles, its undo event and its subscribers.
fn about(graph: &Graph, event: &EventNode) -> String {
    let mut parts: Vec<String> = event.outcome.iter().map(|role| word(*role).to_owned()).collect();
    parts.extend(event.undone_by.iter().map(|undo| format!("undone by {}", display_name(undo))));
    if let [_, _, ..] = event.majors[..] {
        let majors: Vec<String> = event.majors.iter().map(|major| format!("v{major}")).collect();
        parts.push(format!("published as {}", majors.join("+")));
    }
    let subscribers: Vec<String> = graph
        .subscribers_of(&event.name)
        .map(|subscriber| format!("{}/{}", subscriber.service, subscriber.name))
        .collect();
    let consumers = if subscribers.is_empty() { "nobody".to_owned() } else { subscribers.join(", ") };
    format!("{} ({}), consumed by {consumers}", display_name(&event.name), parts.join(", "))
}

/// The name of an event role, as in the catalogue.
pub(crate) fn word(role: OutcomeKind) -> &'static str {
    match role {
        OutcomeKind::Entry => "entry",
        OutcomeKind::Note => "note",
        OutcomeKind::Effect => "effect",
        OutcomeKind::Failure => "failure",
        OutcomeKind::Undo => "undo",
        OutcomeKind::End => "end",
    }
}

/// Writes each cycle with the bounds that end it.
pub(super) fn cycles(f: &mut fmt::Formatter<'_>, cycles: &[Cycle]) -> fmt::Result {
    for cycle in cycles {
        let events: Vec<String> = cycle.events.iter().map(|event| display_name(event)).collect();
        let bounds: Vec<String> = cycle.ended_by.iter().map(bound).collect();
        let ended = if !cycle.ends {
            "nothing ends it".to_owned()
        } else if bounds.is_empty() {
            "each round starts a flow of its own; if they never cease, the limit on hops stops them".to_owned()
        } else if cycle.ended_by.iter().any(|bound| bound.at_most_per_key == Reaction::RECURRING) {
            format!("recurs through {}", bounds.join("; "))
        } else {
            format!("ended by {}", bounds.join("; "))
        };
        writeln!(f, "cycle of {}: {ended}", events.join(" and "))?;
    }
    Ok(())
}

fn bound(bound: &Bound) -> String {
    let published: Vec<String> = bound.events.iter().map(|event| display_name(event)).collect();
    let source = format!("{} of {}/{}", published.join(", "), bound.service, bound.subscriber);
    match bound.at_most_per_key {
        Reaction::RECURRING => source,
        times => format!("{source}, published {}", bound_label(times)),
    }
}

/// One line for each finding.
pub(super) fn findings(f: &mut fmt::Formatter<'_>, findings: &[Finding]) -> fmt::Result {
    findings.iter().try_for_each(|finding| writeln!(f, "{finding}"))
}
