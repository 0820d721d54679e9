//! A service's exported state: its sections, and its numbers as they were written.
//!
//! The public types hold a state as a [`Value`], which would round a long number. Such a number is therefore wrapped in an
//! object while it is in memory. Files, messages and the service itself only see the plain number.

use envelope::json::Json;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Number, Value, json};
use uuid::Uuid;

/// The one field of a wrapped number. It holds the literal as a string.
const WRAPPED: &str = "mesh.number";

/// The field beside a section's list that holds the further sections.
const REST: &str = "mesh.state";

const PAST: &str = "mesh.past";

/// The sections of a state. In JSON, each list that is not empty wraps the sections after it, as in
/// `{"mesh.calls": [...], "mesh.state": ...}`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Sections {
    /// The requests that started or joined the flow.
    pub requests: Vec<Value>,
    /// The rows of each captured table.
    pub tables: Vec<Value>,
    /// The results of outside calls.
    pub calls: Vec<Value>,
    /// The saga states that the flow's steps found.
    pub sagas: Vec<Value>,
    /// The occurrences that had left the stream. The other sections have the state after them, so the service does not get them.
    pub past: Vec<Value>,
    /// Whole tables and sequences, which `explore` saves with a failure. A sandbox loads them, and a service ignores them.
    pub start: Vec<Value>,
    /// The flow's dead letters, as [`FailedDelivery`](crate::FailedDelivery). A capture moves them into the flow's notes.
    pub failures: Vec<Value>,
    /// The state that the service's own code exported.
    pub own: Option<Value>,
}

impl Sections {
    /// Splits a state.
    pub fn of(mut state: Option<Value>) -> Self {
        let mut sections = Self::default();
        for (name, list) in sections.lists() {
            if let Some(Value::Array(items)) = state.as_mut().and_then(|state| state.get_mut(name)) {
                *list = std::mem::take(items);
                state = state.and_then(|mut state| state.get_mut(REST).map(Value::take));
            }
        }
        Self { own: state, ..sections }
    }

    /// Joins the sections. None if all are empty.
    pub fn into_state(mut self) -> Option<Value> {
        let own = self.own.take();
        self.lists().into_iter().rev().filter(|(_, list)| !list.is_empty()).fold(own, |rest, (name, list)| {
            let fields = [(name, Value::Array(std::mem::take(list)))];
            Some(fields.into_iter().chain(rest.map(|rest| (REST, rest))).collect())
        })
    }

    /// Makes an import load only the rows that the flow first found. Its steps then run without what others wrote meanwhile,
    /// which belongs to the captured order alone.
    pub fn leave_undisturbed(&mut self) {
        for table in self.tables.iter_mut().filter_map(Value::as_object_mut) {
            table.insert("mesh.undisturbed".to_owned(), Value::Bool(true));
        }
    }

    /// Drops what was read at the time of the capture, for a database that is restored to the flow's beginning. Rows that were
    /// recorded as found stay, because they also have what others wrote during the flow.
    pub fn drop_later_rows(&mut self) {
        self.own = None;
        for table in self.tables.iter_mut().filter_map(Value::as_object_mut) {
            table.insert("mesh.rows".to_owned(), json!([]));
        }
    }

    /// The tables of which the service could not export all rows that the flow has found.
    pub fn incomplete_tables(&self) -> Vec<&str> {
        let incomplete = self.tables.iter().filter(|table| table["mesh.incomplete"] == true);
        incomplete.filter_map(|table| table["mesh.table"].as_str()).collect()
    }

    fn lists(&mut self) -> [(&'static str, &mut Vec<Value>); 7] {
        let Self { requests, tables, calls, sagas, past, start, failures, .. } = self;
        [
            ("mesh.requests", requests),
            ("mesh.tables", tables),
            ("mesh.calls", calls),
            ("mesh.sagas", sagas),
            (PAST, past),
            ("mesh.start", start),
            ("mesh.failures", failures),
        ]
    }
}

/// Whether this occurrence is in the [past](Sections::past) of a state.
pub(crate) fn is_past(state: Option<&Value>, occurrence: Uuid) -> bool {
    let past = std::iter::successors(state, |state| state.get(REST)).find_map(|state| state.get(PAST)?.as_array());
    past.is_some_and(|past| past.contains(&json!(occurrence)))
}

/// The value that holds this state.
pub fn from_json(state: &Json) -> Value {
    match state {
        Json::Null => Value::Null,
        Json::Bool(value) => Value::Bool(*value),
        Json::Number(literal) => match literal.parse::<Number>() {
            Ok(number) if number.to_string() == *literal => Value::Number(number),
            _ => json!({ WRAPPED: literal }),
        },
        Json::String(text) => Value::String(text.clone()),
        Json::Array(items) => items.iter().map(from_json).collect(),
        Json::Object(fields) => fields.iter().map(|(name, value)| (name.clone(), from_json(value))).collect(),
    }
}

/// The state that a value holds.
pub fn to_json(held: &Value) -> Json {
    match held {
        Value::Array(items) => Json::Array(items.iter().map(to_json).collect()),
        Value::Object(fields) => match fields.get(WRAPPED).and_then(Value::as_str) {
            Some(literal) if crate::personal::tokens::is_number(literal.as_bytes()) => Json::Number(literal.to_owned()),
            _ => Json::Object(fields.iter().map(|(name, value)| (name.clone(), to_json(value))).collect()),
        },
        scalar => Json::from(scalar),
    }
}

pub(crate) fn serialize<S: Serializer>(held: &Value, serializer: S) -> Result<S::Ok, S::Error> {
    to_json(held).serialize(serializer)
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Value, D::Error> {
    Json::deserialize(deserializer).map(|state| from_json(&state))
}

pub(crate) fn serialize_optional<S: Serializer>(held: &Option<Value>, serializer: S) -> Result<S::Ok, S::Error> {
    held.as_ref().map(to_json).serialize(serializer)
}

pub(crate) fn deserialize_optional<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Value>, D::Error> {
    Ok(Option::<Json>::deserialize(deserializer)?.as_ref().map(from_json))
}
