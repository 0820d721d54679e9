//! Replaces personal values by keyed pseudonyms of the same shape.
//!
//! Bodies are scanned as text and not parsed. So the rest of a body keeps its exact bytes, and a broken one, which is what
//! a dead letter often holds, loses its personal values too.

use std::collections::{BTreeMap, BTreeSet};

use envelope::{RawMessage, Subject, headers, ids};
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use uuid::Uuid;

use crate::{Flow, StoredEvent};

/// A personal value of this length or more is also replaced wherever else it appears in the flow. A shorter one would be
/// found inside unrelated words.
const RECOGNISABLE_BYTES: usize = 8;

/// The pseudonyms of one capture: equal values get equal ones. Without the key, which is not stored, nobody can test a
/// guess against them.
#[derive(Clone)]
pub struct Pseudonyms {
    key: [u8; 64],
    fields: BTreeSet<String>,
}

/// The values that were replaced in a flow, and by what.
type Replaced = BTreeMap<String, String>;

impl Pseudonyms {
    /// Pseudonyms for fields of these names, at any depth. `secret` has to be random.
    pub fn new(secret: [u8; 32], fields: impl IntoIterator<Item = String>) -> Self {
        // HMAC pads a short key in the same way.
        let mut key = [0; 64];
        key[..32].copy_from_slice(&secret);
        Self { key, fields: fields.into_iter().collect() }
    }

    /// Replaces the personal values of a flow in its events, states and errors.
    ///
    /// # Errors
    /// When a pseudonym does not fit where the value stood.
    pub fn apply(&self, flow: &mut Flow) -> Result<(), String> {
        let mut replaced = Replaced::new();
        let mut fields = |json: &[u8]| self.replace_fields(json, &mut replaced);
        let bodies: Vec<Vec<u8>> = flow.events.iter().map(|event| fields(&event.raw().body)).collect();
        let states: Vec<Vec<u8>> = flow.states.values().map(|state| fields(state.to_string().as_bytes())).collect();
        for (event, body) in flow.events.iter_mut().zip(bodies) {
            *event = with_body(event, scrub(body, &replaced), &replaced)?;
        }
        for (state, json) in flow.states.values_mut().zip(states) {
            *state = serde_json::from_slice(&scrub(json, &replaced)).map_err(|error| error.to_string())?;
        }
        for error in flow.deliveries.iter_mut().filter_map(|delivery| delivery.error.as_mut()) {
            *error = scrub_text(error, &replaced);
        }
        flow.id = flow.events.first().map_or(flow.id, |event| event.metadata().correlation_id);
        Ok(())
    }

    /// Replaces every string and number in the value of a personal field.
    fn replace_fields(&self, json: &[u8], replaced: &mut Replaced) -> Vec<u8> {
        let mut out = Vec::with_capacity(json.len());
        // How deep the scan is inside a personal value; none outside of one.
        let mut inside: Option<usize> = None;
        let mut rest = json;
        while let Some(first) = rest.first() {
            let (token, after) = rest.split_at(token_length(rest));
            let is_name = *first == b'"' && after.trim_ascii_start().starts_with(b":");
            rest = after;
            inside = match (first, inside) {
                (b'"', None) if is_name && self.fields.contains(&unquoted(token)) => Some(0),
                (b'{' | b'[', Some(depth)) => Some(depth + 1),
                (b'}' | b']', Some(depth)) => depth.checked_sub(1),
                (b',', Some(0)) => None,
                (b'"', Some(depth)) if depth == 0 || !is_name => {
                    let value = unquoted(token);
                    let pseudonym = self.of(&value);
                    out.extend(serde_json::Value::from(pseudonym.as_str()).to_string().bytes());
                    // The id of a flow that starts from this value is a hash of it, which a guess could be tested against.
                    replaced.insert(ids::flow(&value).to_string(), ids::flow(&pseudonym).to_string());
                    replaced.insert(value, pseudonym);
                    continue;
                }
                (b'0'..=b'9', Some(_)) => {
                    out.extend(self.of_digits(token));
                    continue;
                }
                _ => inside,
            };
            out.extend_from_slice(token);
        }
        out
    }

    /// A UUID stays a UUID and a date a date. Anything else keeps its length, its punctuation and the kind of each
    /// character, so that it passes the usual formats and patterns of a schema.
    fn of(&self, value: &str) -> String {
        if let Some(id) = Uuid::try_parse(value).ok().filter(|_| value.len() == 36) {
            let mut noise = self.noise(id.as_bytes());
            let bytes = std::array::from_fn(|_| noise.next().unwrap_or_default());
            return uuid::Builder::from_random_bytes(bytes).into_uuid().to_string();
        }
        let mut noise = self.noise(value.as_bytes());
        let mut below = |bound: u8| noise.next().unwrap_or_default() % bound;
        if begins_with_a_date(value) {
            let time = if value.len() > 10 { "T00:00:00Z" } else { "" };
            return format!("19{:02}-{:02}-{:02}{time}", below(100), 1 + below(12), 1 + below(28));
        }
        let replace = |letter: char| match letter {
            _ if letter.is_numeric() => char::from(b'0' + below(10)),
            _ if letter.is_uppercase() => char::from(b'A' + below(26)),
            _ if letter.is_alphabetic() => char::from(b'a' + below(26)),
            _ => letter,
        };
        value.chars().map(replace).collect()
    }

    /// As many digits, and no zero in front, which JSON forbids.
    fn of_digits(&self, digits: &[u8]) -> impl Iterator<Item = u8> {
        let lowest = |place: usize| u8::from(place == 0);
        let digit = move |(place, noise): (usize, u8)| b'0' + lowest(place) + noise % (10 - lowest(place));
        self.noise(digits).take(digits.len()).enumerate().map(digit)
    }

    /// Endless bytes that follow from the key and the value.
    fn noise(&self, value: &[u8]) -> impl Iterator<Item = u8> + use<> {
        let seeded = Hmac::<Sha256>::new(&self.key.into()).chain_update(value);
        (0_u32..)
            .flat_map(move |block| seeded.clone().chain_update(block.to_be_bytes()).finalize().into_bytes().to_vec())
    }
}

impl std::fmt::Debug for Pseudonyms {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pseudonyms").field("fields", &self.fields).finish_non_exhaustive()
    }
}

/// A string to its closing quote or the end of the text, a run of digits, or one byte.
fn token_length(text: &[u8]) -> usize {
    match text {
        [b'"', rest @ ..] => {
            let mut escaped = false;
            let closes = |byte: &u8| {
                let closes = !escaped && *byte == b'"';
                escaped = !escaped && *byte == b'\\';
                closes
            };
            rest.iter().position(closes).map_or(text.len(), |inner| inner + 2)
        }
        _ => text.iter().take_while(|byte| byte.is_ascii_digit()).count().max(1),
    }
}

fn unquoted(token: &[u8]) -> String {
    serde_json::from_slice(token).unwrap_or_else(|_| String::from_utf8_lossy(token).trim_matches('"').to_owned())
}

fn begins_with_a_date(value: &str) -> bool {
    let fits = |(byte, form): (u8, u8)| if form == b'0' { byte.is_ascii_digit() } else { byte == form };
    value.len() >= 10 && value.bytes().zip(*b"0000-00-00T").all(fits)
}

/// Replaces the recognisable values wherever they stand.
fn scrub(mut text: Vec<u8>, replaced: &Replaced) -> Vec<u8> {
    for (value, pseudonym) in replaced.iter().filter(|(value, _)| value.len() >= RECOGNISABLE_BYTES) {
        let mut from = 0;
        let is_it = |window: &[u8]| window.eq_ignore_ascii_case(value.as_bytes());
        while let Some(found) = text[from..].windows(value.len()).position(is_it) {
            text.splice(from + found..from + found + value.len(), pseudonym.bytes());
            from += found + pseudonym.len();
        }
    }
    text
}

fn scrub_text(text: &str, replaced: &Replaced) -> String {
    String::from_utf8_lossy(&scrub(text.into(), replaced)).into_owned()
}

/// The event with another body. A personal key gets its pseudonym too, and with it the event gets another subject.
fn with_body(event: &StoredEvent, body: Vec<u8>, replaced: &Replaced) -> Result<StoredEvent, String> {
    let old_key = &event.metadata().key;
    let key = replaced.get(old_key).cloned().unwrap_or_else(|| scrub_text(old_key, replaced));
    let header = |(name, value): &(String, String)| {
        let is_key = [headers::CE_SUBJECT, headers::CE_PARTITIONKEY].iter().any(|it| it.eq_ignore_ascii_case(name));
        (name.clone(), if is_key { key.clone() } else { scrub_text(value, replaced) })
    };
    let subject = Subject::new(&event.metadata().event_type, &key).map_err(|error| error.to_string())?;
    let raw =
        RawMessage { subject: subject.to_string(), headers: event.raw().headers.iter().map(header).collect(), body };
    StoredEvent::new(raw, event.sequence(), event.stored_at()).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests;
