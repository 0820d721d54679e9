//! Turns the steps of a flow into those of a copy. No I/O.
//!
//! A copy has a new key, and new ids for all that the flow itself has named. It keeps the other values, such as the customer and the
//! product, and so meets the same rows.

use std::collections::{BTreeMap, BTreeSet};

use envelope::json::Json;
use envelope::{Subject, headers, ids};
use replay::{Flow, StoredEvent, state};
use serde_json::{Value, json};
use uuid::Uuid;
use uuid::fmt::Hyphenated;

use crate::calls::{differences, rewrite};
use crate::runner::Task;

const RENAMED_HEADERS: [&str; 7] = [
    headers::CE_ID,
    headers::CE_OCCURRENCEID,
    headers::CE_CAUSATIONID,
    headers::CE_CORRELATIONID,
    headers::CE_STARTEDBY,
    headers::CE_SUBJECT,
    headers::CE_PARTITIONKEY,
];
/// A shorter text that differs from one run to the next is taken for a result, not for an id.
const ID_BYTES_MIN: usize = 8;

pub(super) struct Renaming<'a> {
    flow: &'a Flow,
    number: u32,
    /// The milliseconds with which the flow's ids begin, and all that derive from them.
    roots: BTreeSet<u64>,
    words: BTreeMap<String, String>,
}

impl<'a> Renaming<'a> {
    pub(super) fn none(flow: &'a Flow) -> Self {
        Self { flow, number: 0, roots: BTreeSet::new(), words: BTreeMap::new() }
    }

    /// For the copy of this number, from 1.
    pub(super) fn of_flow(flow: &'a Flow, number: u32) -> Self {
        let roots = flow.events.iter().map(|event| ids::millis(event.occurrence())).collect();
        let mut renaming = Self { number, roots, ..Self::none(flow) };
        if let Some((first, key)) = flow.events.first().map(|event| (event, &event.metadata().key)) {
            let of_id = |id| derived_key(first, id, number).unwrap_or_else(|| new_id(id, "copy", number)).to_string();
            let new = key.parse().map_or_else(|_| next_key(key, number), of_id);
            renaming.words.insert(ids::flow(key).to_string(), ids::flow(&new).to_string());
            renaming.words.insert(key.clone(), new);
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
            let keys = [old, new].map(|event| Json::String(event.metadata().key.clone()));
            for (old, new) in differences(old, new).into_iter().map(|(_, old, new)| (old, new)).chain([keys.into()]) {
                if let (Json::String(old), Json::String(new)) = (old, new)
                    && old != new
                    && old.len() >= ID_BYTES_MIN
                {
                    self.words.insert(old, new);
                }
            }
        }
    }

    pub(super) fn task(&self, task: &Task) -> Task {
        let mut records = self.flow.sections(&task.service).requests.into_iter();
        let record = records.find(|it| !task.is_delivery && it["mesh.event"] == json!(task.events[0].id()));
        let events = Vec::from_iter(task.events.iter().map(|event| self.event(event).unwrap_or_else(|| event.clone())));
        let mut record = record.map(|record| self.value(&record));
        record.iter_mut().for_each(|record| record["mesh.event"] = json!(events[0].id()));
        Task { events, call: task.call.as_ref().map(|result| self.value(result)), record, ..task.clone() }
    }

    /// The flow's state in a service, without what each step brings.
    pub(super) fn state(&self, service: &str) -> Option<Value> {
        let mut sections = self.flow.sections(service);
        sections.requests.clear();
        sections.calls.clear();
        sections.into_state().map(|state| self.value(&state))
    }

    fn event(&self, event: &StoredEvent) -> Option<StoredEvent> {
        let (mut raw, metadata) = (event.raw().clone(), event.metadata());
        for (name, value) in raw.headers.iter_mut().filter(|(name, _)| RENAMED_HEADERS.contains(&name.as_str())) {
            *value = match name.as_str() {
                headers::CE_ID if metadata.id == ids::of_major(metadata.occurrence(), metadata.event_type.major) => {
                    let occurrence = self.text(&metadata.occurrence().to_string()).parse().ok()?;
                    ids::of_major(occurrence, metadata.event_type.major).to_string()
                }
                _ => self.text(value),
            };
        }
        Subject::new(&metadata.event_type, &self.text(&metadata.key)).ok()?.as_str().clone_into(&mut raw.subject);
        raw.body = self.json(Json::parse(&raw.body).ok()?).to_string().into_bytes();
        StoredEvent::new(raw, event.sequence(), event.stored_at()).ok()
    }

    fn value(&self, value: &Value) -> Value {
        state::from_json(&self.json(state::to_json(value)))
    }

    fn json(&self, mut json: Json) -> Json {
        rewrite(&mut json, "", &mut |field, value| match value {
            Json::String(text) => *text = self.text(text),
            // Only an id can be the key, although an amount may equal it.
            Json::Number(literal) if field.to_lowercase().ends_with("id") => {
                *literal = self.words.get(literal).unwrap_or(literal).clone();
            }
            _ => {}
        });
        json
    }

    /// Replaces whole words, also inside a text such as `ORDER/SELLER`.
    fn text(&self, text: &str) -> String {
        let (mut renamed, mut rest) = (String::new(), text);
        while let Some(first) = rest.chars().next() {
            let begins_word = !text[..text.len() - rest.len()].ends_with(char::is_alphanumeric);
            match self.word(rest, rest.len() == text.len()).filter(|_| begins_word) {
                Some((length, new)) => {
                    renamed += &new;
                    rest = &rest[length..];
                }
                None => {
                    renamed.push(first);
                    rest = &rest[first.len_utf8()..];
                }
            }
        }
        renamed
    }

    /// The length of the word with which `rest` begins, and its new form.
    fn word(&self, rest: &str, is_at_start: bool) -> Option<(usize, String)> {
        // A short key could be any part of a date or of a UUID.
        let fits = |old: &str, after: &str| match old.len() {
            ID_BYTES_MIN.. => !after.starts_with(char::is_alphanumeric),
            _ => is_at_start && (after.is_empty() || after.starts_with(['/', ':', '#', '|'])),
        };
        let known =
            self.words.iter().rev().find(|(old, _)| rest.strip_prefix(*old).is_some_and(|after| fits(old, after)));
        known.map(|(old, new)| (old.len(), new.clone())).or_else(|| {
            let id =
                rest.get(..Hyphenated::LENGTH)?.parse().ok().filter(|id| self.roots.contains(&ids::millis(*id)))?;
            Some((Hyphenated::LENGTH, new_id(id, "copy", self.number).to_string()))
        })
    }
}

/// The key that the copy's request derives, if the label is named after the key's field, as `order` is after `order_id`. A service's
/// own `Replay` may redo a request only with that key. Any other is learnt once the request has run.
fn derived_key(first: &StoredEvent, key: Uuid, number: u32) -> Option<Uuid> {
    let (body, emitter) = (Json::parse(&first.raw().body).ok()?, &first.metadata().emitter);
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

/// Another key of the same pattern. A number gets further digits; any other key has its last letters and digits turned.
fn next_key(key: &str, number: u32) -> String {
    if key.bytes().all(|byte| byte.is_ascii_digit()) && key.len() < 7 {
        return format!("{key}{number:03}");
    }
    let (mut letters, mut number) = (Vec::from_iter(key.chars()), number);
    for letter in letters.iter_mut().rev() {
        let (first, count) = match letter {
            '0'..='9' => (b'0', 10),
            'a'..='z' => (b'a', 26),
            'A'..='Z' => (b'A', 26),
            _ => continue,
        };
        *letter = char::from(first + (*letter as u8 - first + (number % 10) as u8) % count);
        number /= 10;
    }
    letters.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::events::sample;

    fn copied(key: &str, body: &Value) -> (String, Value) {
        let flow = Flow { events: vec![sample(7, "shop.ordered", key, &body.to_string())], ..Flow::default() };
        let copy = Renaming::of_flow(&flow, 12).event(&flow.events[0]).unwrap();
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
