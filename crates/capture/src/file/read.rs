//! Reads the lines of a capture file.

use std::collections::HashSet;
use std::io::BufRead;

use serde::Deserialize;
use uuid::Uuid;

use super::flows::Flows;
use super::line::{DeliveryLine, EndLine, EventLine, HeaderLine, LineKind, StateLine, parse};
use super::text::Records;
use super::{Counts, FORMAT, FileError, at, log};
use crate::{Capture, Header, StoredEvent};

/// Reads a capture or a plain event log in UTF-8. `envelope::text::reader` decodes a file for it.
///
/// # Errors
/// When the input is unreadable or invalid. The error names the line, if there is one.
pub fn read_from(input: impl BufRead) -> Result<Capture, FileError> {
    Parts::new(input, usize::MAX)?.next().unwrap_or(Err(FileError::Empty))
}

/// Reads a capture some flows at a time, so that a large one need not be in memory. A plain event log is one part.
///
/// The lines of each flow have to stand together, as they are written. An error may therefore come from a file that [`read_from`] accepts.
pub struct Parts<'a> {
    lines: Records<'a>,
    flows_max: usize,
    /// None for a plain event log.
    header: Option<Header>,
    /// The first line of the next part. None after the last part.
    ahead: Option<Vec<u8>>,
    earlier_flows: HashSet<Uuid>,
    counts: Counts,
}

impl<'a> Parts<'a> {
    /// Reads the header. Each part will have up to `flows_max` flows.
    ///
    /// # Errors
    /// As [`read_from`].
    pub fn new(input: impl BufRead + 'a, flows_max: usize) -> Result<Self, FileError> {
        /// The fields that distinguish a capture from a log, and one format from another.
        #[derive(Deserialize)]
        struct First {
            kind: Option<String>,
            format: Option<String>,
            specversion: Option<serde_json::Value>,
        }
        let mut lines = Records::new(input)?;
        let first = lines.next()?.ok_or(FileError::Empty)?;
        let (header, ahead) = match parse(&first, lines.number)? {
            First { kind: None, .. } | First { specversion: Some(_), .. } => (None, first),
            First { format: Some(format), .. } if format == FORMAT => {
                let HeaderLine { time, selection, builds, pseudonyms, gaps, .. } = parse(&first, lines.number)?;
                (Some(Header { time, selection, builds, pseudonyms, gaps }), next_line(&mut lines)?)
            }
            First { format: Some(format), .. } => {
                return Err(at(lines.number, format!("the format {format:?} is unknown; this build reads {FORMAT}")));
            }
            First { .. } => return Err(at(lines.number, "a capture begins with a line of the kind `capture`")),
        };
        let (earlier_flows, counts) = Default::default();
        Ok(Self { lines, flows_max, header, ahead: Some(ahead), earlier_flows, counts })
    }

    fn read_part(&mut self, mut line: Vec<u8>) -> Result<Capture, FileError> {
        #[derive(Deserialize)]
        struct Kinded {
            kind: LineKind,
        }
        let mut flows = Flows::default();
        let mut states = Vec::new();
        let mut deliveries = Vec::new();
        let end = loop {
            let number = self.lines.number;
            let kind = parse::<Kinded>(&line, self.lines.number)?.kind;
            if flows.all.len() >= self.flows_max && flow_of(kind, &line).is_some_and(|id| !flows.has(id)) {
                break None;
            }
            match kind {
                LineKind::Capture => return Err(at(number, "a second capture begins here: give each its own file")),
                LineKind::State => states.push((number, parse::<StateLine>(&line, number)?)),
                LineKind::Delivery => deliveries.push((number, parse::<DeliveryLine>(&line, number)?)),
                LineKind::Event => {
                    flows.add_line(parse(&line, number)?, number)?;
                    self.counts.events += 1;
                }
                LineKind::End => break Some(parse(&line, number)?),
            }
            line = next_line(&mut self.lines)?;
        };
        if let Some(flow) = flows.all.iter().find(|flow| !self.earlier_flows.insert(flow.id)) {
            return Err(at(self.lines.number, format!("the lines of flow {} do not stand together", flow.id)));
        }
        self.counts.flows += flows.all.len();
        self.counts.states += states.len();
        self.counts.deliveries += deliveries.len();
        end.iter().try_for_each(|end| self.check_end(end))?;
        states.into_iter().try_for_each(|(number, state)| flows.add_state(state, number))?;
        deliveries.into_iter().try_for_each(|(number, delivery)| flows.add_delivery(delivery, number))?;
        self.ahead = end.is_none().then_some(line);
        Ok(flows.into_capture(self.header.clone()))
    }

    fn check_end(&mut self, end: &EndLine) -> Result<(), FileError> {
        let counts = [
            ("events", end.events, self.counts.events),
            ("states", end.states, self.counts.states),
            ("deliveries", end.deliveries, self.counts.deliveries),
            ("flows", end.flows, self.counts.flows),
        ];
        if let Some((name, counted, found)) = counts.into_iter().find(|(_, counted, found)| counted != found) {
            let remedy = "if you edited it, correct this line too";
            return Err(at(self.lines.number, format!("`{name}` is {counted}, and the file has {found}: {remedy}")));
        }
        match self.lines.next()? {
            Some(_) => Err(at(self.lines.number, "it comes after the line of the kind `end`")),
            None => Ok(()),
        }
    }
}

impl Iterator for Parts<'_> {
    type Item = Result<Capture, FileError>;

    fn next(&mut self) -> Option<Self::Item> {
        let first = self.ahead.take()?;
        let part = if self.header.is_some() { self.read_part(first) } else { log::read(first, &mut self.lines) };
        Some(part.and_then(|part| if part.flows.is_empty() { Err(FileError::Empty) } else { Ok(part) }))
    }
}

fn next_line(lines: &mut Records<'_>) -> Result<Vec<u8>, FileError> {
    lines.next()?.ok_or_else(|| at(lines.number, "the file is cut short: no line of the kind `end` follows"))
}

/// The flow of a line that can be a flow's first.
fn flow_of(kind: LineKind, line: &[u8]) -> Option<Uuid> {
    match kind {
        LineKind::State => serde_json::from_slice(line).ok().map(|state: StateLine| state.flow),
        LineKind::Event => {
            let line: EventLine = serde_json::from_slice(line).ok()?;
            line.flow.or_else(|| Some(StoredEvent::try_from(line).ok()?.metadata().correlation_id))
        }
        LineKind::Capture | LineKind::Delivery | LineKind::End => None,
    }
}
