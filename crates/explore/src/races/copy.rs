//! Turns the steps of a flow into those of a copy. No I/O.
//!
//! A copy has a new key, and new ids for all that the flow itself has named. It keeps the other values, such as the customer and the
//! product, and so meets the same rows.

use std::collections::{BTreeMap, BTreeSet};

use capture::{Flow, StoredEvent, state};
use envelope::json::Json;
use envelope::{Subject, headers, ids};
use serde_json::{Value, json};
use uuid::Uuid;
use uuid::fmt::Hyphenated;

use crate::calls::{differences, rewrite};
use crate::runner::Task;

const RENAMED_HEADERS: [&str; 8] = [
    headers::CE_ID,
    headers::CE_OCCURRENCEID,
    headers::CE_CAUSATIONID,
    headers::CE_CORRELATIONID,
    headers::CE_STARTEDBY,
    headers::CE_KEYFLOW,
    headers::CE_SUBJECT,
    headers::CE_PARTITIONKEY,
];
/// A shorter text that differs from one run to the next is taken for a result, not for an id.
const ID_BYTES_MIN: usize = 8;

/// Replaces the key and the ids of a flow wherever they stand.
#[derive(Clone)]
pub(super) struct Renaming<'a> {
    flow: &'a Flow,
    /// The number of the copy, from 1.
    number: u32,
    /// The timestamps with which the flow's ids begin. An id that derives from one of them keeps its timestamp.
    id_timestamps: BTreeSet<u64>,
    /// The new form of each key and id that is known by name.
    words: BTreeMap<String, String>,
    /// The fields in which a short number is a key. Elsewhere it may be an amount that equals the key.
    key_fields: BTreeSet<String>,
}

/// A word at the start of a text, and what takes its place.
struct Replacement {
    old_length: usize,
    new: String,
}

impl<'a> Renaming<'a> {
    /// For the flow as it is.
    pub(super) fn none(flow: &'a Flow) -> Self {
        Self { flow, number: 0, id_timestamps: BTreeSet::new(), words: BTreeMap::new(), key_fields: BTreeSet::new() }
    }

    /// For the copy of this number, from 1.
    pub(super) fn of_flow(flow: &'a Flow, key_fields: &BTreeSet<String>, number: u32) -> Self {
        let id_timestamps = flow.events.iter().map(|event| ids::millis(event.occurrence())).collect();
        let mut renaming = Self { number, id_timestamps, key_fields: key_fields.clone(), ..Self::none(flow) };
        if let Some(first) = flow.events.first() {
            let key = &first.metadata().key;
            let new = match key.parse::<Uuid>() {
                Ok(id) => derived_key(first, id, number).unwrap_or_else(|| new_id(id, "copy", number)).to_string(),
                Err(_) => next_key(key, number),
            };
            let flow_id = first.metadata().flow_of_key();
            renaming.words.insert(flow_id.to_string(), ids::with_key(flow_id, key, &new).to_string());
            renaming.words.insert(key.clone(), new);
            renaming.key_fields.extend(key_field_of_request(flow, first));
        }
        renaming
    }

    /// For a request that is sent again as it is.
    pub(super) fn of_request(flow: &'a Flow, task: &Task, number: u32) -> Self {
        let ids = task.events.iter().flat_map(|event| [event.id(), event.occurrence()]);
        let words = ids.map(|id| (id.to_string(), new_id(id, "twin", number).to_string())).collect();
        Self { number, words, ..Self::none(flow) }
    }

    /// Notes the ids that a service has made up for the copy, so that later steps refer to those.
    pub(super) fn learn(&mut self, planned: &[StoredEvent], published: &[StoredEvent]) {
        for (old, new) in planned.iter().zip(published) {
            for (_, old_value, new_value) in differences(old, new) {
                if let (Some(old_text), Some(new_text)) = (old_value.as_str(), new_value.as_str()) {
                    self.learn_word(old_text, new_text);
                }
            }
            self.learn_word(&old.metadata().key, &new.metadata().key);
        }
    }

    /// As [`Self::learn`], for a step that may have gone another way. This also notes the events' own ids, and keys of any length.
    pub(super) fn follow(&mut self, planned: &[StoredEvent], published: &[StoredEvent]) {
        let event_type = |event: &StoredEvent| event.metadata().event_type.to_string();
        if !planned.iter().map(event_type).eq(published.iter().map(event_type)) {
            return;
        }
        self.learn(planned, published);
        for (old, new) in planned.iter().zip(published) {
            self.words.insert(old.id().to_string(), new.id().to_string());
            self.words.insert(old.metadata().key.clone(), new.metadata().key.clone());
        }
    }

    fn learn_word(&mut self, old: &str, new: &str) {
        if old != new && old.len() >= ID_BYTES_MIN {
            self.words.insert(old.to_owned(), new.to_owned());
        }
    }

    /// The same step in the copy.
    pub(super) fn task(&self, task: &Task) -> Task {
        let events: Vec<StoredEvent> =
            task.events.iter().map(|event| self.event(event).unwrap_or_else(|| event.clone())).collect();
        let call = task.call.as_ref().map(|result| self.value(result));
        let record = self.request_record(task, events[0].id());
        Task { events, call, record, ..task.clone() }
    }

    /// The captured record of a step's request, as the request of the event `new_event`.
    fn request_record(&self, task: &Task, new_event: Uuid) -> Option<Value> {
        if task.is_delivery {
            return None;
        }
        let old_event = json!(task.events[0].id());
        let requests = self.flow.sections(&task.service).requests;
        let captured = requests.into_iter().find(|record| record["mesh.event"] == old_event)?;
        let mut record = self.value(&captured);
        record["mesh.event"] = json!(new_event);
        Some(record)
    }

    /// The flow's state in a service, without what each step brings.
    pub(super) fn state(&self, service: &str) -> Option<Value> {
        let mut sections = self.flow.sections(service);
        sections.requests.clear();
        sections.calls.clear();
        sections.start.clear();
        sections.leave_undisturbed();
        sections.into_state().map(|state| self.value(&state))
    }

    fn event(&self, event: &StoredEvent) -> Option<StoredEvent> {
        let metadata = event.metadata();
        let mut raw = event.raw().clone();
        for (name, value) in raw.headers.iter_mut().filter(|(name, _)| RENAMED_HEADERS.contains(&name.as_str())) {
            *value = match name.as_str() {
                // An id that derives from the occurrence must do so in the copy too.
                headers::CE_ID if metadata.id == ids::of_major(metadata.occurrence(), metadata.event_type.major) => {
                    let occurrence = self.text(&metadata.occurrence().to_string()).parse().ok()?;
                    ids::of_major(occurrence, metadata.event_type.major).to_string()
                }
                _ => self.text(value),
            };
        }
        let subject = Subject::new(&metadata.event_type, &self.text(&metadata.key)).ok()?;
        subject.as_str().clone_into(&mut raw.subject);
        raw.body = self.json(Json::parse(&raw.body).ok()?).to_string().into_bytes();
        StoredEvent::new(raw, event.sequence(), event.stored_at()).ok()
    }

    fn value(&self, value: &Value) -> Value {
        state::from_json(&self.json(state::to_json(value)))
    }

    fn json(&self, mut json: Json) -> Json {
        rewrite(&mut json, "", &mut |field, value| match value {
            Json::String(text) => *text = self.text(text),
            Json::Number(literal) if literal.len() >= ID_BYTES_MIN || self.key_fields.contains(field) => {
                *literal = self.words.get(literal).unwrap_or(literal).clone();
            }
            _ => {}
        });
        json
    }

    /// Replaces whole words, also inside a text such as `ORDER/SELLER`.
    pub(super) fn text(&self, text: &str) -> String {
        let mut renamed = String::new();
        let mut rest = text;
        while let Some(first) = rest.chars().next() {
            let begins_word = !text[..text.len() - rest.len()].ends_with(char::is_alphanumeric);
            match self.replacement(rest, rest.len() == text.len()).filter(|_| begins_word) {
                Some(Replacement { old_length, new }) => {
                    renamed += &new;
                    rest = &rest[old_length..];
                }
                None => {
                    renamed.push(first);
                    rest = &rest[first.len_utf8()..];
                }
            }
        }
        renamed
    }

    /// The replacement of the word with which `rest` begins, if that is one of the flow's keys or ids.
    fn replacement(&self, rest: &str, is_at_start: bool) -> Option<Replacement> {
        // In reverse, so that a word comes before those that are its prefixes.
        for (old, new) in self.words.iter().rev() {
            let Some(following) = rest.strip_prefix(old.as_str()) else { continue };
            let is_whole_word = if old.len() >= ID_BYTES_MIN {
                !following.starts_with(char::is_alphanumeric)
            } else {
                // A short key could be any part of a date or of a UUID.
                is_at_start && (following.is_empty() || following.starts_with(['/', ':', '#', '|']))
            };
            if is_whole_word {
                return Some(Replacement { old_length: old.len(), new: new.clone() });
            }
        }
        let id: Uuid = rest.get(..Hyphenated::LENGTH)?.parse().ok()?;
        if !self.id_timestamps.contains(&ids::millis(id)) {
            return None;
        }
        Some(Replacement { old_length: Hyphenated::LENGTH, new: new_id(id, "copy", self.number).to_string() })
    }
}

/// The field in which the client has sent the key, if no other part of the flow's first request has that value.
fn key_field_of_request(flow: &Flow, first: &StoredEvent) -> Option<String> {
    let key = &first.metadata().key;
    let fields_with_key = |mut json: Json| {
        let mut fields = Vec::new();
        rewrite(&mut json, "", &mut |field, value| {
            if matches!(value, Json::String(text) | Json::Number(text) if text == key) {
                fields.push(field.to_owned());
            }
        });
        fields
    };
    let requests = flow.sections(first.service()).requests;
    let record = requests.iter().find(|record| record["mesh.event"] == json!(first.id()))?;
    let [field] = <[String; 1]>::try_from(fields_with_key(state::to_json(record))).ok()?;
    // If the event has the value twice, the service has drawn the key, and the client has sent an amount that equals it.
    (fields_with_key(Json::parse(&first.raw().body).ok()?).len() == 1).then_some(field)
}

/// The key that the copy's request derives, if the label is named after the key's field, as `order` is after `order_id`. A service's
/// own `Replay` may redo a request only with that key. Any other is learnt once the request has run.
fn derived_key(first: &StoredEvent, key: Uuid, number: u32) -> Option<Uuid> {
    let body = Json::parse(&first.raw().body).ok()?;
    let emitter = &first.metadata().emitter;
    let mut labels = body.fields().iter().flat_map(|(name, _)| [name.as_str(), name.trim_end_matches("_id")]);
    let label = labels.find(|label| ids::derive_named(first.occurrence(), emitter, label) == key)?;
    Some(ids::derive_named(new_id(first.occurrence(), "copy", number), emitter, label))
}

/// An id of the same version, since a service may insist on that.
fn new_id(id: Uuid, purpose: &str, number: u32) -> Uuid {
    let mut bytes = id.into_bytes();
    bytes[9..].copy_from_slice(&ids::derive_named(id, purpose, &number.to_string()).as_bytes()[9..]);
    Uuid::from_bytes(bytes)
}

/// Another key of the same pattern. A number gets further digits; any other key has its last letters and digits rotated.
fn next_key(key: &str, number: u32) -> String {
    if key.bytes().all(|byte| byte.is_ascii_digit()) && key.len() < 7 {
        return format!("{key}{number:03}");
    }
    let mut letters: Vec<char> = key.chars().collect();
    let mut remaining = number;
    for letter in letters.iter_mut().rev() {
        let alphabet = match letter {
            '0'..='9' => b'0'..=b'9',
            'a'..='z' => b'a'..=b'z',
            'A'..='Z' => b'A'..=b'Z',
            _ => continue,
        };
        let first = *alphabet.start();
        let size = *alphabet.end() - first + 1;
        let shift = (remaining % 10) as u8;
        *letter = char::from(first + (*letter as u8 - first + shift) % size);
        remaining /= 10;
    }
    letters.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::events::sample;

    fn copied(key: &str, body: &Value) -> (String, Value) {
        let flow = Flow { events: vec![sample(7, "shop.ordered", key, &body.to_string())], ..Flow::default() };
        let copy = Renaming::of_flow(&flow, &["order_id".to_owned()].into(), 12).event(&flow.events[0]).unwrap();
        assert_ne!(copy.occurrence(), flow.events[0].occurrence());
        assert_eq!(copy.metadata().correlation_id, ids::flow(&copy.metadata().key));
        (copy.metadata().key.clone(), serde_json::from_slice(&copy.raw().body).unwrap())
    }

    #[test]
    fn a_copy_has_a_new_key_wherever_it_stands_and_keeps_what_it_shares() {
        let body =
            |key: &str| json!({ "order": key, "part": format!("{key}/ada"), "sku": "BK-7Q2XL", "day": "2026-01-01" });
        assert_eq!(copied("BK-7Q2X", &body("BK-7Q2X")), ("BK-7Q3Z".to_owned(), body("BK-7Q3Z")));
        assert_eq!(copied("2026", &body("2026")), ("2026012".to_owned(), body("2026012")));
        assert_eq!(copied("3", &json!({ "order_id": 3, "count": 3 })).1, json!({ "order_id": 3012, "count": 3 }));

        let [order, customer, derived] = [9 << 96, 8 << 96, 7 << 96 | 5].map(|id| Uuid::from_u128(id).to_string());
        let (key, body) = copied(&order, &json!([order, customer, derived]));
        assert!(key != order && body[0] == key && body[1] == customer && body[2] != derived, "{key} {body}");
    }
}
