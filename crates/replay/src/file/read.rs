//! Reads the lines of a capture file.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;

use serde::Deserialize;

use super::flows::Flows;
use super::line::{DeliveryLine, EndLine, HeaderLine, Kind, StateLine, parse};
use super::text::Records;
use super::{FORMAT, FileError, at, log};
use crate::{Capture, Header};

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
