//! Replaces personal values by keyed pseudonyms of the same shape.
//!
//! A body is rewritten token by token. So its field names and structure stay, whatever is not replaced keeps its exact bytes,
//! and a broken body, which is what a dead letter often holds, loses its personal values too.

mod rewrite;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use envelope::{Metadata, ids};
use hmac::{Hmac, KeyInit, Mac};
use serde_json::Value;
use sha2::Sha256;
use uuid::Uuid;

use crate::personal::tokens::{self, Kind};
use crate::personal::{DISTINCTIVE_BYTES, PersonalValues, Scope};
use crate::state::Sections;
use crate::{Flow, StoredEvent, state};
use rewrite::Rewriter;

/// The pseudonyms of one capture: equal values get equal pseudonyms. The key is not stored, so a guessed value cannot be tested
/// against them.
#[derive(Clone)]
pub struct Pseudonyms {
    key: [u8; 64],
    fields: BTreeSet<String>,
}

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
        if self.fields.is_empty() {
            return Ok(());
        }
        let is_linked = flow.is_started_by_another();
        let (rewriter, mut occurrences) = (self.rewriter(flow), BTreeMap::new());
        for event in &mut flow.events {
            let rewritten = rewriter.event(event)?;
            occurrences.insert(event.occurrence(), rewritten.occurrence());
            *event = rewritten;
        }
        for held in flow.states.values_mut() {
            let mut sections = Sections::of(Some(rewriter.state(held, Scope::Text)?));
            // A request or a row may hold a personal value of an event under another name, and has to match it however short it is.
            let Sections { requests, tables, .. } = Sections::of(Some(held.take()));
            let whole =
                |items: &[Value]| items.iter().map(|item| rewriter.state(item, Scope::Key)).collect::<Result<_, _>>();
            (sections.requests, sections.tables) = (whole(&requests)?, whole(&tables)?);
            *held = sections.into_state().unwrap_or_default();
        }
        for error in flow.deliveries.iter_mut().filter_map(|delivery| delivery.error.as_mut()) {
            *error = rewriter.text(error, Scope::Text);
        }
        // Another producer may have made an event's id from a personal value.
        let of_turns = flow.turns.iter_mut().map(|turn| &mut turn.event);
        for id in flow.deliveries.iter_mut().map(|delivery| &mut delivery.event).chain(of_turns) {
            *id = occurrences.get(&*id).copied().unwrap_or(*id);
        }
        flow.id = match flow.events.first().map(StoredEvent::metadata) {
            Some(first) if is_linked => first.flow_of_key(),
            first => first.map_or(flow.id, |first| first.correlation_id),
        };
        Ok(())
    }

    /// Whether [`Pseudonyms::apply`] will leave a personal value, because it is also a name in an object and reads like that
    /// of a field. It may be the key of a map instead, which only a person can tell.
    pub fn leaves_a_name(&self, flow: &Flow) -> bool {
        let documents = documents(flow);
        let values = self.values_in(&documents);
        let is_left =
            |name: String| values.recognises(&name) && values.replace(&name, Scope::Name, |_| String::new()) == name;
        let mut tokens = documents.iter().flat_map(|json| tokens::scan(json, &self.fields));
        values.iter().next().is_some() && tokens.any(|token| token.kind == Kind::Name && is_left(token.text()))
    }

    fn values_in(&self, documents: &[Vec<u8>]) -> PersonalValues {
        let mut values = PersonalValues::new(DISTINCTIVE_BYTES);
        documents.iter().for_each(|json| values.learn(json, &self.fields));
        values
    }

    fn rewriter(&self, flow: &Flow) -> Rewriter<'_> {
        let values = self.values_in(&documents(flow));
        let pseudonyms: BTreeMap<_, _> = values.iter().map(|value| (value.clone(), self.of(value))).collect();
        let mut rewriter = Rewriter { fields: &self.fields, values, pseudonyms: pseudonyms.clone() };
        // The key of another producer may be in an extension, with a hash of it in its place.
        let metadata = flow.events.iter().map(StoredEvent::metadata);
        let keys = metadata.flat_map(|it| it.extensions.iter().map(|(_, value)| value).chain([&it.key]));
        let keys: Vec<_> = keys.map(|key| (key.clone(), rewriter.text(key, Scope::Key))).collect();
        let named = |it: &Metadata| [it.correlation_id, it.flow_of_key()].into_iter().chain(it.started_by());
        let flows: BTreeSet<_> = flow.events.iter().map(StoredEvent::metadata).flat_map(named).collect();
        // The id of a flow that starts from a value is a hash of it, which a guess could be tested against.
        for (old, new) in keys.into_iter().chain(pseudonyms).filter(|(old, new)| old != new) {
            let of_key = flows.iter().copied().filter(|flow| ids::is_flow_of(*flow, &old));
            for id in of_key.chain([ids::flow(&old)]) {
                rewriter.values.insert(&id.to_string());
                rewriter.pseudonyms.entry(id.to_string()).or_insert_with(|| ids::with_key(id, &old, &new).to_string());
            }
        }
        rewriter
    }

    /// A UUID, an IP address, a date and a number keep their type. Anything else keeps its length, its punctuation and the kind
    /// of each character, so that it passes the usual formats and patterns of a schema.
    pub(crate) fn of(&self, value: &str) -> String {
        if let Some(id) = Uuid::try_parse(value).ok().filter(|_| value.len() == 36) {
            let mut noise = self.noise(id.as_bytes());
            let bytes = std::array::from_fn(|_| noise.next().unwrap_or_default());
            return uuid::Builder::from_random_bytes(bytes).into_uuid().to_string();
        }
        let mut noise = self.noise(value.as_bytes());
        if let Some(address) = other_address(value, &mut noise) {
            return address;
        }
        let mut below = |bound: u8| noise.next().unwrap_or_default() % bound;
        if begins_with_a_date(value) {
            let time = if value.len() > 10 { "T00:00:00Z" } else { "" };
            return format!("19{:02}-{:02}-{:02}{time}", below(100), 1 + below(12), 1 + below(28));
        }
        // A number keeps its exponent. It begins with 1 to 8: JSON forbids a 0, and a 9 may exceed the profile's integers.
        let is_number = tokens::is_number(value.as_bytes());
        let first_digit = is_number.then(|| usize::from(value.starts_with('-')));
        let exponent = value.find(['e', 'E']).filter(|_| is_number).unwrap_or(value.len());
        let replace = |(at, c): (usize, char)| match c {
            _ if at >= exponent => c,
            _ if Some(at) == first_digit => char::from(b'1' + below(8)),
            _ if c.is_numeric() => char::from(b'0' + below(10)),
            _ if c.is_uppercase() => char::from(b'A' + below(26)),
            _ if c.is_alphabetic() => char::from(b'a' + below(26)),
            _ => c,
        };
        value.char_indices().map(replace).collect()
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

/// The bodies and the states of a flow.
fn documents(flow: &Flow) -> Vec<Vec<u8>> {
    let states = flow.states.values().map(|held| state::to_json(held).to_string().into_bytes());
    flow.events.iter().map(|event| event.raw().body.clone()).chain(states).collect()
}

/// A private address in place of an IP address. With a prefix length it is that of a network, which the type `cidr` requires.
fn other_address(value: &str, noise: &mut impl Iterator<Item = u8>) -> Option<String> {
    let (address, prefix) = value.split_once('/').map_or((value, None), |(address, prefix)| (address, Some(prefix)));
    let address: IpAddr = address.parse().ok()?;
    let length = prefix.map_or(Some(128), |prefix| prefix.parse::<u32>().ok())?;
    let mut bytes: [u8; 16] = std::array::from_fn(|_| noise.next().unwrap_or_default());
    bytes[0] = if address.is_ipv4() { 10 } else { 0xfd };
    let bits = u128::from_be_bytes(bytes) & !u128::MAX.checked_shr(length).unwrap_or(0);
    let other: IpAddr =
        if address.is_ipv4() { Ipv4Addr::from((bits >> 96) as u32).into() } else { Ipv6Addr::from(bits).into() };
    Some(prefix.map_or_else(|| other.to_string(), |prefix| format!("{other}/{prefix}")))
}

fn begins_with_a_date(value: &str) -> bool {
    let fits = |(byte, form): (u8, u8)| if form == b'0' { byte.is_ascii_digit() } else { byte == form };
    value.len() >= 10 && value.bytes().zip(*b"0000-00-00T").all(fits)
}

#[cfg(test)]
mod tests;
