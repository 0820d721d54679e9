//! The graph of a catalogue: events, their publishers and their subscribers. Does no I/O.

use std::collections::BTreeMap;

use project::catalogue::Catalogue;
use sagamesh_contracts::flow::Flow;
use sagamesh_contracts::{OutcomeKind, Roles};
use serde::Serialize;

use super::paths::{Edges, components};

/// Nodes and edges, and the cycles among them.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Graph {
    /// Every declared event, service by service.
    #[serde(rename = "facts")]
    pub events: Vec<EventNode>,
    /// Everything that publishes or subscribes: subscribers, requests and timers.
    #[serde(rename = "speakers")]
    pub publishers: Vec<Publisher>,
    /// The groups of events that cause each other.
    pub cycles: Vec<Cycle>,
    /// The declared flows.
    pub flows: Vec<Flow>,
}

/// An event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct EventNode {
    /// `<domain>.<event>`.
    #[serde(rename = "fact")]
    pub name: String,
    /// The service that publishes it.
    pub service: String,
    /// The published major versions.
    pub majors: Vec<u16>,
    /// The event's roles in a flow.
    pub outcome: Vec<OutcomeKind>,
    /// For an effect: the event that undoes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undone_by: Option<String>,
}

/// A subscriber, or a request or timer that publishes without consuming an event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Publisher {
    /// The service that runs it.
    pub service: String,
    /// Its durable name.
    pub name: String,
    /// The event that it subscribes to; `None` for a request or a timer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on: Option<String>,
    /// The events that it may publish.
    pub emits: Vec<String>,
    /// The maximum number of times that it publishes for one key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at_most_per_key: Option<u32>,
}

/// A set of events that all lead to each other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Cycle {
    /// The events, sorted.
    #[serde(rename = "facts")]
    pub events: Vec<String>,
    /// The bounded reactions that end the cycle; empty if there are none.
    pub ended_by: Vec<Bound>,
    /// Whether the cycle is no loop: removing the bounded and the recurring reactions, and the links to new flows,
    /// leaves no cycle.
    pub ends: bool,
}

/// A reaction of a cycle that publishes a limited number of times for one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Bound {
    /// The subscriber's service.
    pub service: String,
    /// The subscriber's name.
    pub subscriber: String,
    /// The events of the cycle that it publishes a limited number of times.
    #[serde(rename = "facts")]
    pub events: Vec<String>,
    /// The maximum number of times for one key.
    pub at_most_per_key: u32,
}

impl Graph {
    /// The graph of a catalogue.
    pub fn new(catalogue: &Catalogue) -> Self {
        let mut graph = Self {
            events: nodes(catalogue),
            publishers: publishers(catalogue),
            cycles: Vec::new(),
            flows: catalogue.flows.clone(),
        };
        graph.cycles = cycles(&graph);
        graph
    }

    /// The event of this name, `<domain>.<event>`.
    pub fn event(&self, name: &str) -> Option<&EventNode> {
        self.events.iter().find(|event| event.name == name)
    }

    /// The publishers of this event.
    pub fn publishers_of<'a>(&'a self, event: &'a str) -> impl Iterator<Item = &'a Publisher> {
        self.publishers.iter().filter(move |publisher| publisher.emits.iter().any(|emitted| emitted == event))
    }

    /// The subscribers of this event.
    pub fn subscribers_of<'a>(&'a self, event: &'a str) -> impl Iterator<Item = &'a Publisher> {
        self.publishers.iter().filter(move |publisher| publisher.on.as_deref() == Some(event))
    }

    /// The edges from each event to the events that it may cause.
    pub(super) fn edges(&self) -> Edges<'_> {
        edges(&self.publishers, |_| true)
    }

    /// Like [`Self::edges`], within one flow.
    pub(super) fn edges_in_flow(&self) -> Edges<'_> {
        self.without_links(self.edges())
    }

    /// Like [`Self::edges`], and from each event at which a flow rests to the events with which it may go on.
    pub(super) fn edges_over_rests<'a>(&'a self, roles: &'a Roles) -> Edges<'a> {
        let mut edges = self.edges();
        for event in &roles.rests {
            edges.entry(event).or_default().extend(self.continuations());
        }
        edges
    }

    /// The events with which a request, a timer or an operator may continue a flow, whichever it is.
    pub(super) fn continuations(&self) -> impl Iterator<Item = &str> {
        let actions = self.publishers.iter().filter(|publisher| publisher.on.is_none());
        actions.flat_map(|action| &action.emits).map(String::as_str).filter(|event| !self.is_entry(event))
    }

    /// Removes the edges into entry events, since a subscriber that publishes one starts a flow of its own.
    fn without_links<'a>(&self, mut edges: Edges<'a>) -> Edges<'a> {
        for caused in edges.values_mut() {
            caused.retain(|event| !self.is_entry(event));
        }
        edges
    }

    pub(super) fn is_entry(&self, event: &str) -> bool {
        self.event(event).is_some_and(|event| event.is(OutcomeKind::Entry))
    }
}

impl EventNode {
    /// Whether the event has this role.
    pub fn is(&self, part: OutcomeKind) -> bool {
        self.outcome.contains(&part)
    }
}

fn nodes(catalogue: &Catalogue) -> Vec<EventNode> {
    let mut nodes: Vec<EventNode> = Vec::new();
    for entry in &catalogue.services {
        for declared in &entry.events {
            let name = declared.event_type.qualified_name();
            if let Some(known) = nodes.iter_mut().find(|node| node.name == name && node.service == entry.service) {
                known.majors.push(declared.event_type.major);
                continue;
            }
            nodes.push(EventNode {
                name,
                service: entry.service.clone(),
                majors: vec![declared.event_type.major],
                outcome: declared.outcome.clone(),
                undone_by: declared.undone_by.clone(),
            });
        }
    }
    nodes
}

fn publishers(catalogue: &Catalogue) -> Vec<Publisher> {
    let of = |entry: &sagamesh_contracts::catalogue::ServiceEntry| -> Vec<Publisher> {
        let actions = entry.actions.iter().map(|action| Publisher {
            service: entry.service.clone(),
            name: action.name.clone(),
            on: None,
            emits: action.emits.clone(),
            at_most_per_key: None,
        });
        let reactions = entry.reactions.iter().map(|reaction| Publisher {
            service: entry.service.clone(),
            name: reaction.subscriber.clone(),
            on: Some(reaction.on.clone()),
            emits: reaction.emits.clone(),
            at_most_per_key: reaction.at_most_per_key,
        });
        actions.chain(reactions).collect()
    };
    catalogue.services.iter().flat_map(of).collect()
}

fn edges(publishers: &[Publisher], keep: impl Fn(&Publisher) -> bool) -> Edges<'_> {
    let mut edges: Edges<'_> = BTreeMap::new();
    for publisher in publishers.iter().filter(|publisher| keep(publisher)) {
        if let Some(on) = &publisher.on {
            edges.entry(on).or_default().extend(publisher.emits.iter().map(String::as_str));
        }
    }
    edges
}

fn cycles(graph: &Graph) -> Vec<Cycle> {
    let publishers = &graph.publishers;
    let unbounded = edges(publishers, |publisher| publisher.at_most_per_key.is_none());
    let unbounded = components(&graph.without_links(unbounded));
    let cycle = |events: Vec<&str>| Cycle {
        ended_by: publishers.iter().filter_map(|publisher| bound(publisher, &events)).collect(),
        ends: !unbounded.iter().any(|rest| rest.iter().any(|event| events.contains(event))),
        events: events.into_iter().map(str::to_owned).collect(),
    };
    components(&graph.edges()).into_iter().map(cycle).collect()
}

fn bound(publisher: &Publisher, cycle: &[&str]) -> Option<Bound> {
    let within = |event: &str| cycle.contains(&event);
    let events: Vec<String> = publisher.emits.iter().filter(|event| within(event)).cloned().collect();
    let at_most_per_key = publisher.at_most_per_key?;
    (within(publisher.on.as_deref()?) && !events.is_empty()).then(|| Bound {
        service: publisher.service.clone(),
        subscriber: publisher.name.clone(),
        events,
        at_most_per_key,
    })
}
