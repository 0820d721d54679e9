//! The five kinds of lines, field for field. Unknown fields are refused, as people edit these files.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use envelope::json::Json;
use envelope::{RawMessage, Timestamp};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use serde_json::Value;
use serde_json::value::RawValue;
use uuid::Uuid;

use super::{FileError, at, without_position};
use crate::{Ending, Gap, StoredEvent};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum LineKind {
    Capture,
    State,
    Event,
    Delivery,
    End,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct HeaderLine {
    pub(super) kind: LineKind,
    pub(super) format: String,
    pub(super) time: Timestamp,
    #[serde(default)]
    pub(super) selection: String,
    #[serde(default)]
    pub(super) builds: BTreeMap<String, String>,
    #[serde(default)]
    pub(super) pseudonyms: Vec<String>,
    #[serde(default)]
    pub(super) gaps: Vec<Gap>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct StateLine {
    pub(super) kind: LineKind,
    pub(super) flow: Uuid,
    pub(super) service: String,
    #[serde(with = "crate::state")]
    pub(super) data: Value,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct EventLine {
    kind: LineKind,
    subject: String,
    /// Raw, so that the order of the fields and the spelling of numbers survive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    data: Option<Box<RawValue>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    data_base64: Option<String>,
    /// Positions by `<service>/<name>`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) turns: BTreeMap<String, usize>,
    /// The flow with which it is replayed, if its header names another.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) flow: Option<Uuid>,
    sequence: u64,
    stored_at: Timestamp,
    headers: BTreeMap<String, HeaderValues>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged, expecting = "the value of a header must be a string, or a list of strings")]
enum HeaderValues {
    One(String),
    Repeated(Vec<String>),
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DeliveryLine {
    pub(super) kind: LineKind,
    pub(super) service: String,
    pub(super) subscriber: String,
    pub(super) state: Ending,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) reason: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) error: Option<String>,
    pub(super) event: Uuid,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct EndLine {
    pub(super) kind: LineKind,
    pub(super) flows: usize,
    pub(super) states: usize,
    pub(super) events: usize,
    pub(super) deliveries: usize,
}

impl Serialize for StoredEvent {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        EventLine::from(self.clone()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for StoredEvent {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        EventLine::deserialize(deserializer)?.try_into().map_err(de::Error::custom)
    }
}

impl From<StoredEvent> for EventLine {
    fn from(event: StoredEvent) -> Self {
        let RawMessage { subject, headers, body } = event.raw().clone();
        let mut grouped: BTreeMap<String, Vec<String>> = BTreeMap::new();
        headers.into_iter().for_each(|(name, value)| grouped.entry(name).or_default().push(value));
        let values =
            |all| <[String; 1]>::try_from(all).map_or_else(HeaderValues::Repeated, |[one]| HeaderValues::One(one));
        let data = inline(&body);
        Self {
            kind: LineKind::Event,
            subject,
            data_base64: data.is_none().then(|| STANDARD.encode(&body)),
            data,
            turns: BTreeMap::new(),
            flow: None,
            sequence: event.sequence(),
            stored_at: event.stored_at(),
            headers: grouped.into_iter().map(|(name, all)| (name, values(all))).collect(),
        }
    }
}

/// The body as JSON, when reading that from a line gives the same bytes back.
fn inline(body: &[u8]) -> Option<Box<RawValue>> {
    let fits_a_line = body.starts_with(b"{") && body.ends_with(b"}") && !body.iter().any(|byte| b"\r\n".contains(byte));
    RawValue::from_string(String::from_utf8(body.to_vec()).ok().filter(|_| fits_a_line)?).ok()
}

/// A body is written on one line, so line breaks in it come from a tool that indented the file.
fn unindented(data: &str) -> String {
    let indented = data.contains('\n').then(|| Json::parse(data.as_bytes()).ok()).flatten();
    indented.map_or_else(|| data.to_owned(), |json| json.to_string())
}

impl TryFrom<EventLine> for StoredEvent {
    type Error = String;

    fn try_from(line: EventLine) -> Result<Self, String> {
        let body = match (line.data, line.data_base64) {
            (Some(data), None) => unindented(data.get()).into_bytes(),
            (None, Some(bytes)) => STANDARD.decode(bytes).map_err(|error| format!("`data_base64`: {error}"))?,
            _ => return Err("an event has either `data` or `data_base64`".to_owned()),
        };
        let mut headers = Vec::new();
        for (name, values) in line.headers {
            match values {
                HeaderValues::One(value) => headers.push((name, value)),
                HeaderValues::Repeated(all) => headers.extend(all.into_iter().map(|value| (name.clone(), value))),
            }
        }
        let is_name = |name: &str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_graphic() && byte != b':');
        if let Some((name, _)) = headers.iter().find(|(name, value)| !is_name(name) || value.contains(['\r', '\n'])) {
            return Err(format!("{name:?} with this value cannot be a header of a message"));
        }
        // The capture's deliveries name the event by the id that it had then.
        let raw = RawMessage { subject: line.subject, headers, body }.unscoped();
        Self::new(raw, line.sequence, line.stored_at).map_err(|error| super::in_full(&error))
    }
}

pub(super) fn parse<T: de::DeserializeOwned>(line: &[u8], number: usize) -> Result<T, FileError> {
    if !line.trim_ascii_start().starts_with(b"{") {
        return Err(at(number, "it is not JSON, or not an object"));
    }
    serde_json::from_slice(line).map_err(|error| {
        // An indented object has several lines.
        at(number + error.line().saturating_sub(1), without_position(&error))
    })
}
