//! Plain event logs: the lines of `meshctl flows tail --json`, and CloudEvents in their JSON format.

use std::collections::{BTreeMap, HashMap};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use envelope::json::Json;
use envelope::{Metadata, RawMessage, Subject, Timestamp, headers, ids};
use uuid::Uuid;

use super::flows::Flows;
use super::line::parse;
use super::text::Records;
use super::{FileError, at, in_full};
use crate::{Capture, StoredEvent};

/// The fields of a line of `flows tail --json`, and the CloudEvents attribute that each is.
const TAIL_FIELDS: [(&str, &str); 8] = [
    ("id", "id"),
    ("type", "type"),
    ("time", "time"),
    ("key", "partitionkey"),
    ("flow_id", "correlationid"),
    ("caused_by", "causationid"),
    ("occurrence_id", "occurrenceid"),
    ("started_by", "startedby"),
];
/// The probe event that `meshctl doctor` asks each service to publish. It belongs to no flow.
const ROUTE_PROBE: &str = "route_probed";
/// The time of an event that has none.
const DEFAULT_TIME: &str = "1970-01-01T00:00:00Z";

/// A log is held in memory, where an event takes about 3 KB more than its line.
const EVENTS_MAX: usize = 100_000;
const MEBIBYTES_MAX: usize = 64;

pub(super) fn read(first: Vec<u8>, lines: &mut Records<'_>) -> Result<Capture, FileError> {
    let mut log = Log::default();
    for (number, line) in within_limits(first, lines)? {
        log.add(&line, number)?;
    }
    Ok(log.flows.into_capture(None))
}

/// The lines of a log with their numbers. They are counted before any is parsed, so that a log that is too long is refused at once.
fn within_limits(first: Vec<u8>, lines: &mut Records<'_>) -> Result<Vec<(usize, Vec<u8>)>, FileError> {
    let mut all = Vec::new();
    let mut bytes = 0;
    let mut next = Some(first);
    while let Some(line) = next {
        bytes += line.len();
        if all.len() == EVENTS_MAX || bytes > MEBIBYTES_MAX << 20 {
            let limit = format!("a plain log may have {EVENTS_MAX} events and {MEBIBYTES_MAX} MiB");
            return Err(at(
                lines.number,
                format!("{limit}: split it by flow, or replay a capture, which has no such limit"),
            ));
        }
        all.push((lines.number, line));
        next = lines.next()?;
    }
    Ok(all)
}

#[derive(Default)]
struct Log {
    flows: Flows,
    /// The flow and the hops of each event so far: a log leaves out what follows from the cause.
    earlier: HashMap<Uuid, (Uuid, u16)>,
}

/// CloudEvents attributes by name.
type Attributes = BTreeMap<String, String>;
/// The fields of one event of a log.
type Fields = BTreeMap<String, Json>;

impl Log {
    fn add(&mut self, line: &[u8], number: usize) -> Result<(), FileError> {
        let event = self.event(&parse(line, number)?).map_err(|problem| at(number, problem))?;
        let metadata = event.metadata();
        self.earlier.insert(metadata.id, (metadata.correlation_id, metadata.hops));
        if metadata.event_type.name != ROUTE_PROBE {
            self.flows.add(event, number);
        }
        Ok(())
    }

    fn event(&self, fields: &Fields) -> Result<StoredEvent, String> {
        let mut attributes: Attributes = match (fields.contains_key("specversion"), fields.contains_key("flow_id")) {
            (true, _) => fields.iter().filter_map(|(name, value)| attribute(name, value)).collect(),
            (false, true) => of_tail(fields),
            (false, false) => {
                Err("it is no CloudEvent (`specversion`) and no line of `flows tail --json` (`flow_id`)")?
            }
        };
        attributes.retain(|_, value| !value.is_empty());
        let source = attributes.get("source").cloned().unwrap_or_default();
        let cause = attributes.get("causationid").and_then(|id| self.earlier.get(&ids::foreign(&source, id))).copied();
        fill_in(&mut attributes, cause.map(|(flow, _)| flow));
        // A header is percent-decoded when it is read.
        let lines = attributes.iter().map(|(name, value)| (format!("ce-{name}"), value.replace('%', "%25"))).collect();
        let lines = normalized(lines, &source);
        let read = Metadata::from_headers(lines.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        let mut metadata = read.map_err(|error| in_full(&error).replace("header ce-", "attribute "))?;
        let cause = cause.filter(|_| !metadata.is_scheduled());
        metadata.hops = cause.map_or(u16::from(metadata.causation_id.is_some()), |(_, hops)| hops.saturating_add(1));
        let subject = Subject::new(&metadata.event_type, &metadata.key).map_err(|error| in_full(&error))?;
        let mut headers = metadata.to_headers().map_err(|error| in_full(&error))?;
        headers.retain(|(name, _)| name != headers::CE_DATASCHEMA || metadata.revision > 0);
        let raw = RawMessage { subject: subject.as_str().to_owned(), headers, body: body(fields)? };
        // Its occurrence id is scoped already.
        let raw = raw.unscoped();
        StoredEvent::new(raw, self.earlier.len() as u64 + 1, metadata.time).map_err(|error| in_full(&error))
    }
}

/// The headers as the runtime reads those of an external producer. The mesh's own have to be in its format already.
fn normalized(headers: Vec<(String, String)>, source: &str) -> Vec<(String, String)> {
    match Timestamp::from_rfc3339(DEFAULT_TIME) {
        Ok(time) if !source.starts_with("urn:mesh:") => {
            RawMessage { headers, ..Default::default() }.normalized(time).headers
        }
        _ => headers,
    }
}

fn attribute(name: &str, value: &Json) -> Option<(String, String)> {
    let text = match value {
        _ if name == "data" || name == "data_base64" => return None,
        Json::String(text) => text.clone(),
        Json::Number(_) | Json::Bool(_) => value.to_string(),
        Json::Null | Json::Array(_) | Json::Object(_) => return None,
    };
    Some((name.to_owned(), text))
}

fn of_tail(fields: &Fields) -> Attributes {
    let text = |name| fields.get(name).and_then(Json::as_str).unwrap_or_default();
    let copied = TAIL_FIELDS.iter().filter_map(|(field, name)| attribute(name, fields.get(*field)?));
    let service = text("service");
    let made = [
        ("specversion", "1.0".to_owned()),
        ("source", format!("urn:mesh:{service}")),
        ("emitter", format!("{service}/{}", text("speaker"))),
    ];
    copied.chain(made.map(|(name, value)| (name.to_owned(), value))).collect()
}

/// Gives defaults to what CloudEvents leaves optional and the mesh requires.
fn fill_in(attributes: &mut Attributes, flow_of_cause: Option<Uuid>) {
    let key = attributes.get("partitionkey").or_else(|| attributes.get("subject")).cloned();
    let flow = attributes
        .get("correlationid")
        .cloned()
        .or_else(|| flow_of_cause.map(|flow| flow.to_string()))
        .or_else(|| key.clone().filter(|key| key.parse::<Uuid>().is_ok()))
        .or_else(|| attributes.get("id").cloned())
        .unwrap_or_default();
    let defaults = [
        ("partitionkey", key.unwrap_or_else(|| flow.clone())),
        ("correlationid", flow),
        ("time", DEFAULT_TIME.to_owned()),
        ("emitter", "unknown/".to_owned()),
    ];
    for (name, value) in defaults {
        attributes.entry(name.to_owned()).or_insert(value);
    }
}

fn body(fields: &Fields) -> Result<Vec<u8>, String> {
    match (fields.get("data"), fields.get("data_base64").and_then(Json::as_str)) {
        (_, Some(bytes)) => STANDARD.decode(bytes).map_err(|error| format!("`data_base64`: {error}")),
        (Some(data), None) => Ok(data.to_string().into_bytes()),
        (None, None) => Err("the event has no `data`".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::file::read_from;
    use crate::samples::id;

    fn read(lines: &[Value]) -> Vec<StoredEvent> {
        let line = |more: &Value| {
            let mut event = json!({ "specversion": "1.0", "source": "/shop", "type": "trips.moved.v1", "data": {} });
            event.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            format!("{event}\n")
        };
        let mut flows = read_from(lines.iter().map(line).collect::<String>().as_bytes()).unwrap().flows;
        assert_eq!(flows.len(), 1);
        flows.remove(0).events
    }

    #[test]
    fn a_log_beyond_its_limit_is_refused_before_any_event_is_read() {
        let error = read_from("{}\n".repeat(100_001).as_bytes()).unwrap_err().to_string();
        assert!(error.starts_with("line 100001: a plain log may have 100000 events and 64 MiB"), "{error}");
    }

    #[test]
    fn external_events_get_the_ids_and_keys_that_the_runtime_gives_them() {
        let events = read(&[
            json!({ "id": "A 17", "partitionkey": "T-1", "subject": "trips/1", "sequence": "0/16B", "note": "" }),
            json!({ "id": id(2), "causationid": "A 17", "subject": "T-1", "campaign": "20% off" }),
        ]);
        let read: Vec<_> = events.iter().map(|event| (event.occurrence(), event.metadata().key.as_str())).collect();
        assert_eq!(read, [(ids::foreign("/shop", "A 17"), "T-1"), (ids::of_source(id(2), "/shop"), "T-1")]);
    }

    #[test]
    fn an_external_event_of_a_capture_keeps_the_occurrence_id_that_it_was_captured_with() {
        let event = read(&[json!({ "id": id(2) })]).remove(0);
        let mut line = serde_json::to_value(&event).unwrap();
        assert_eq!(serde_json::from_str::<StoredEvent>(&line.to_string()).unwrap(), event);
        // Earlier releases wrote neither.
        for name in [headers::MESH_ID_FINAL, headers::CE_OCCURRENCEID] {
            line["headers"].as_object_mut().unwrap().remove(name).unwrap();
        }
        assert_eq!(serde_json::from_str::<StoredEvent>(&line.to_string()).unwrap().occurrence(), id(2));
    }
}
