//! Writes a capture flow by flow, so that a large one need not be in memory.

use std::collections::HashSet;
use std::io::{self, Write};

use serde::Serialize;

use super::line::{DeliveryLine, EndLine, EventLine, HeaderLine, LineKind, StateLine};
use super::{FORMAT, LINE_BYTES_MAX};
use crate::{Delivery, Flow, Header};

/// How many of each thing a capture holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Counts {
    /// Flows.
    pub flows: usize,
    /// Lines of the kind `state`.
    pub states: usize,
    /// Lines of the kind `event`.
    pub events: usize,
    /// Lines of the kind `delivery`.
    pub deliveries: usize,
}

/// Writes the first line.
///
/// # Errors
/// When writing fails.
pub fn write_header(out: &mut impl Write, header: &Header) -> io::Result<()> {
    let Header { time, selection, builds, pseudonyms, gaps } = header.clone();
    line(
        out,
        &HeaderLine { kind: LineKind::Capture, format: FORMAT.to_owned(), time, selection, builds, pseudonyms, gaps },
    )
}

/// Writes the states of a flow, then each event with its deliveries, and adds them to `counts`.
///
/// # Errors
/// When writing fails, or a line would be too long to be read back.
pub fn write_flow(out: &mut impl Write, flow: &Flow, counts: &mut Counts) -> io::Result<()> {
    counts.flows += 1;
    for (service, data) in &flow.states {
        line(out, &StateLine { kind: LineKind::State, flow: flow.id, service: service.clone(), data: data.clone() })?;
        counts.states += 1;
    }
    let mut seen = HashSet::new();
    for event in &flow.events {
        // Turns and deliveries belong to an occurrence, and go with the first of its versions.
        let first = seen.insert(event.occurrence()).then(|| event.occurrence());
        let mut written = EventLine::from(event.clone());
        let turns = flow.turns.iter().filter(|turn| Some(turn.event) == first);
        written.turns = turns.map(|turn| (format!("{}/{}", turn.service, turn.name), turn.position)).collect();
        written.flow = Some(flow.id).filter(|id| *id != event.metadata().correlation_id);
        line(out, &written)?;
        counts.events += 1;
        for delivery in flow.deliveries.iter().filter(|delivery| Some(delivery.event) == first) {
            let Delivery { service, subscriber, event, ending: state, reason, error } = delivery.clone();
            line(out, &DeliveryLine { kind: LineKind::Delivery, service, subscriber, state, reason, error, event })?;
            counts.deliveries += 1;
        }
    }
    Ok(())
}

/// Writes the last line.
///
/// # Errors
/// When writing fails.
pub fn write_end(out: &mut impl Write, counts: Counts) -> io::Result<()> {
    let Counts { flows, states, events, deliveries } = counts;
    line(out, &EndLine { kind: LineKind::End, flows, states, events, deliveries })
}

fn line(out: &mut impl Write, content: &impl Serialize) -> io::Result<()> {
    let mut bytes = serde_json::to_vec(content)?;
    if bytes.len() > LINE_BYTES_MAX {
        return Err(io::Error::other(format!("a line of {} bytes is longer than the limit of 1 MiB", bytes.len())));
    }
    bytes.push(b'\n');
    out.write_all(&bytes)
}
