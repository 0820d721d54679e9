//! The states from which a captured flow is tried. No I/O.
//!
//! A capture has the rows that its handlers read, but as they were at the time of the capture. And a flow may rely on other flows:
//! a refund on an earlier sale, or a waiting list on an order that was refused meanwhile. So where no interleaving goes as the capture did,
//! the other flows of its file are brought in.

use capture::state::Sections;
use capture::{Flow, StoredEvent};
use uuid::Uuid;

/// The most flows with which one is explored together, one after the other. Each such search is far larger than that of one flow.
const PARTNERS_MAX: usize = 2;

pub(crate) struct Beginning {
    /// The flow to explore.
    pub(crate) flow: Flow,
    /// The flows whose captured rows are loaded first, one over the other.
    pub(crate) rows_of: Vec<Flow>,
    /// The flows that run once before it.
    pub(crate) earlier: Vec<Flow>,
    /// The other flow whose requests `flow` includes.
    pub(crate) partner: Option<Uuid>,
    /// The words for the report.
    pub(crate) how: String,
}

/// The beginnings other than its captured state, the simplest first, for the flow of this number in a file.
pub(crate) fn alternatives(file: &[Flow], number: usize) -> Vec<Beginning> {
    let flow = &file[number];
    let alone = |earlier: &[Flow], how: &str| Beginning {
        flow: without_rows(flow),
        rows_of: Vec::new(),
        earlier: earlier.iter().map(without_rows).collect(),
        partner: None,
        how: how.to_owned(),
    };
    let mut beginnings = Vec::new();
    if without_rows(flow) != *flow {
        beginnings.push(alone(&[], "without its captured rows"));
    }
    if number > 0 {
        beginnings.push(alone(&file[..number], "after the earlier flows"));
        // After a fix, the earlier flows leave other rows than this one found. The first flow that found a row has its start.
        let rows_of = Vec::from_iter(file[..=number].iter().rev().map(only_rows).filter(|it| !it.states.is_empty()));
        if !rows_of.is_empty() {
            beginnings.push(Beginning { rows_of, ..alone(&file[..number], "after the earlier flows, on their rows") });
        }
    }
    let others = file.iter().enumerate().filter(|(index, other)| *index != number && overlap(flow, other));
    for (index, other) in others.take(PARTNERS_MAX) {
        beginnings.push(Beginning {
            flow: merged(&file[index.min(number)], &file[index.max(number)]),
            rows_of: Vec::new(),
            earlier: file[..index.min(number)].iter().map(without_rows).collect(),
            partner: Some(other.id),
            how: format!("together with flow {}", other.id),
        });
    }
    beginnings
}

/// Leaves out the events that had left the stream, if a service's captured state already reflects them.
pub(crate) fn drop_past(flow: &mut Flow) {
    let past = flow.states.keys().flat_map(|service| flow.sections(service).past);
    let past: Vec<Uuid> = past.filter_map(|id| id.as_str()?.parse().ok()).collect();
    flow.events.retain(|event| !past.contains(&event.occurrence()));
    flow.deliveries.retain(|delivery| !past.contains(&delivery.event));
    flow.turns.retain(|turn| !past.contains(&turn.event));
}

/// Whether each of two flows began before the last event of the other.
fn overlap(one: &Flow, other: &Flow) -> bool {
    let begins_before_end = |one: &Flow, other: &Flow| {
        one.events.first().map(StoredEvent::sequence) < other.events.last().map(StoredEvent::sequence)
    };
    begins_before_end(one, other) && begins_before_end(other, one)
}

/// The events and requests of two flows as those of one, without their captured rows.
fn merged(first: &Flow, second: &Flow) -> Flow {
    let mut flow = without_rows(first);
    flow.events.extend(second.events.iter().filter(|event| first.event(event.id()).is_none()).cloned());
    flow.events.sort_by_key(StoredEvent::sequence);
    for service in second.states.keys() {
        let mut sections = flow.sections(service);
        let added = second.sections(service);
        sections.requests.extend(added.requests);
        sections.calls.extend(added.calls);
        sections.sagas.extend(added.sagas);
        sections.own = sections.own.or(added.own);
        flow.states.extend(sections.into_state().map(|state| (service.clone(), state)));
    }
    flow
}

fn without_rows(flow: &Flow) -> Flow {
    let state = |service: &String| {
        let mut sections = flow.sections(service);
        sections.tables.clear();
        Some((service.clone(), sections.into_state()?))
    };
    Flow { states: flow.states.keys().filter_map(state).collect(), ..flow.clone() }
}

fn only_rows(flow: &Flow) -> Flow {
    let state = |service: &String| {
        let mut sections = Sections::default();
        sections.tables = flow.sections(service).tables;
        Some((service.clone(), sections.into_state()?))
    };
    Flow { states: flow.states.keys().filter_map(state).collect(), ..Flow::default() }
}
