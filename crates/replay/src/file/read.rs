//! Reads the lines of a capture file and groups them into flows.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use uuid::Uuid;

use super::line::{DeliveryLine, EndLine, EventLine, HeaderLine, Kind, StateLine};
use super::text::Records;
use super::{FORMAT, FileError, at, log, without_position};
use crate::{Capture, Delivery, Flow, Header, StoredEvent, Turn};

/// Reads a capture or a plain event log.
///
/// # Errors
/// When the file is unreadable or invalid. The error names the line, if there is one.
pub fn read(path: &Path) -> Result<Capture, FileError> {
    read_from(BufReader::new(File::open(path).map_err(FileError::Io)?))
}

/// The same from any reader.
///
/// # Errors
/// As [`read`].
pub fn read_from(input: impl BufRead) -> Result<Capture, FileError> {
    /// The fields that distinguish a capture from a log, and one format from another.
    #[derive(Deserialize)]
    struct First {
        kind: Option<String>,
        format: Option<String>,
        specversion: Option<serde_json::Value>,
    }
    let mut lines = Records::new(input)?;
    let first = lines.next()?.ok_or(FileError::Empty)?;
    let capture = match parse(&first, lines.number)? {
        First { kind: None, .. } | First { specversion: Some(_), .. } => log::read(first, lines)?,
        First { format: Some(format), .. } if format == FORMAT => read_capture(&first, lines)?,
        First { format: Some(format), .. } => {
            return Err(at(lines.number, format!("the format {format:?} is unknown; this build reads {FORMAT}")));
        }
        First { .. } => return Err(at(lines.number, "a capture begins with a line of the kind `capture`")),
    };
    if capture.flows.is_empty() { Err(FileError::Empty) } else { Ok(capture) }
}

pub(super) fn parse<T: DeserializeOwned>(line: &[u8], number: usize) -> Result<T, FileError> {
    if !line.trim_ascii_start().starts_with(b"{") {
        return Err(at(number, "it is not JSON, or not an object"));
    }
    // A line that ends in the middle of a number is a syntax error to serde.
    let stops_early = |error: &serde_json::Error| {
        let last = line.split(|byte| *byte == b'\n').zip(1..).last();
        let is_at_end = last.is_some_and(|(text, count)| error.line() == count && error.column() >= text.len());
        error.is_eof() || (is_at_end && !line.ends_with(b"}"))
    };
    serde_json::from_slice(line).map_err(|error| {
        // An indented object has several lines.
        let within = number + error.line().saturating_sub(1);
        match error.classify() {
            _ if line.windows(3).any(|bytes| bytes == b"}\r{") => {
                at(number, "its lines end with CR alone: save it with LF or CRLF")
            }
            _ if stops_early(&error) => at(number, "it is cut short in the middle of its JSON"),
            serde_json::error::Category::Data => at(within, without_position(&error)),
            _ => at(within, format!("it is not JSON: {} in column {}", without_position(&error), error.column())),
        }
    })
}

fn read_capture(first: &[u8], mut lines: Records<'_>) -> Result<Capture, FileError> {
    #[derive(Deserialize)]
    struct Kinded {
        kind: Kind,
    }
    let HeaderLine { time, selection, builds, pseudonyms, gaps, .. } = parse(first, lines.number)?;
    let mut flows = Flows::default();
    let (mut states, mut deliveries) = (Vec::new(), Vec::new());
    let mut events = 0;
    let end: EndLine = loop {
        let cut_short = at(lines.number, "the file is cut short: no line of the kind `end` follows");
        let line = lines.next()?.ok_or(cut_short)?;
        let number = lines.number;
        match parse::<Kinded>(&line, number)?.kind {
            Kind::Capture => return Err(at(number, "a second capture begins here: give each its own file")),
            Kind::State => states.push((number, parse::<StateLine>(&line, number)?)),
            Kind::Delivery => deliveries.push((number, parse::<DeliveryLine>(&line, number)?)),
            Kind::Event => {
                flows.add_line(parse(&line, number)?, number)?;
                events += 1;
            }
            Kind::End => break parse(&line, number)?,
        }
    };
    let counts = [
        ("events", end.events, events),
        ("states", end.states, states.len()),
        ("deliveries", end.deliveries, deliveries.len()),
        ("flows", end.flows, flows.all.len()),
    ];
    if let Some((name, counted, found)) = counts.into_iter().find(|(_, counted, found)| counted != found) {
        let remedy = "if you edited it, correct this line too";
        return Err(at(lines.number, format!("`{name}` is {counted}, and the file has {found}: {remedy}")));
    }
    if lines.next()?.is_some() {
        return Err(at(lines.number, "it comes after the line of the kind `end`"));
    }
    states.into_iter().try_for_each(|(number, state)| flows.add_state(state, number))?;
    deliveries.into_iter().try_for_each(|(number, delivery)| flows.add_delivery(delivery, number))?;
    Ok(flows.into_capture(Some(Header { time, selection, builds, pseudonyms, gaps })))
}

/// Sorts lines into their flows.
#[derive(Default)]
pub(super) struct Flows {
    all: Vec<Flow>,
    by_id: HashMap<Uuid, usize>,
    by_occurrence: HashMap<Uuid, usize>,
    lines: BTreeMap<Uuid, usize>,
}

impl Flows {
    /// Adds an event, unless it is a second copy of one. Returns its flow.
    pub(super) fn add(&mut self, event: StoredEvent, number: usize) -> &mut Flow {
        let id = event.metadata().correlation_id;
        let index = *self.by_id.entry(id).or_insert_with(|| {
            self.all.push(Flow { id, ..Flow::default() });
            self.all.len() - 1
        });
        self.by_occurrence.insert(event.occurrence(), index);
        if *self.lines.entry(event.id()).or_insert(number) == number && self.all[index].event(event.id()).is_none() {
            self.all[index].events.push(event);
        }
        &mut self.all[index]
    }

    fn add_line(&mut self, mut line: EventLine, number: usize) -> Result<(), FileError> {
        let turns = std::mem::take(&mut line.turns);
        let event = StoredEvent::try_from(line).map_err(|problem| at(number, problem))?;
        let occurrence = event.occurrence();
        let flow = self.add(event, number);
        for (who, position) in turns {
            let wrong = || at(number, format!("{who:?} in `turns` is not of the form <service>/<name>"));
            let (service, name) = who.split_once('/').ok_or_else(wrong)?;
            flow.turns.push(Turn { event: occurrence, service: service.to_owned(), name: name.to_owned(), position });
        }
        Ok(())
    }

    fn add_state(&mut self, StateLine { flow, service, data, .. }: StateLine, number: usize) -> Result<(), FileError> {
        let index = self.by_id.get(&flow).ok_or_else(|| at(number, format!("no event is of the flow {flow}")))?;
        match self.all[*index].states.insert(service, data) {
            None => Ok(()),
            Some(_) => Err(at(number, "this service has a state for this flow on an earlier line")),
        }
    }

    fn add_delivery(&mut self, line: DeliveryLine, number: usize) -> Result<(), FileError> {
        let DeliveryLine { service, subscriber, state: ending, reason, error, event, .. } = line;
        let index = self.by_occurrence.get(&event).ok_or_else(|| at(number, format!("no event has the id {event}")))?;
        self.all[*index].deliveries.push(Delivery { service, subscriber, event, ending, reason, error });
        Ok(())
    }

    pub(super) fn into_capture(self, header: Option<Header>) -> Capture {
        Capture { header, flows: self.all, lines: self.lines }
    }
}
