//! Replaces personal values by keyed pseudonyms of the same shape.
//!
//! A body is rewritten token by token. So its field names and structure stay, whatever is not replaced keeps its exact bytes,
//! and a broken body, which is what a dead letter often holds, loses its personal values too.

mod rewrite;
mod shape;
mod stand_ins;

use std::collections::{BTreeMap, BTreeSet};

use envelope::{Metadata, ids};
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use uuid::Uuid;

use crate::personal::tokens::{self, TokenKind};
use crate::personal::{DISTINCTIVE_BYTES, PersonalValues, Scope};
use crate::{Flow, StoredEvent, state};
use rewrite::Rewriter;
pub use stand_ins::StandIns;

/// How often a value is drawn again because it is taken.
const DRAWS_MAX: usize = 50;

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
        let values = self.values_in(&documents(flow));
        let pseudonyms = values.iter().map(|value| (value.clone(), self.of(value))).collect();
        self.rewriter(flow, pseudonyms).flow(flow)
    }

    /// Whether [`Pseudonyms::apply`] will leave a personal value, because it is also a name in an object and reads like that
    /// of a field. It may be the key of a map instead, which only a person can tell.
    pub fn leaves_a_name(&self, flow: &Flow) -> bool {
        let documents = documents(flow);
        let values = self.values_in(&documents);
        let is_left =
            |name: String| values.recognises(&name) && values.replace(&name, Scope::Name, |_| String::new()) == name;
        let mut tokens = documents.iter().flat_map(|json| tokens::scan(json, &self.fields));
        values.iter().next().is_some() && tokens.any(|token| token.kind == TokenKind::Name && is_left(token.text()))
    }

    fn values_in(&self, documents: &[Vec<u8>]) -> PersonalValues {
        let mut values = PersonalValues::new(DISTINCTIVE_BYTES);
        documents.iter().for_each(|json| values.learn(json, &self.fields));
        values
    }

    /// Replaces the values that are the keys of `pseudonyms`, and the ids of the flows that start from them.
    fn rewriter(&self, flow: &Flow, pseudonyms: BTreeMap<String, String>) -> Rewriter<'_> {
        let mut values = PersonalValues::new(DISTINCTIVE_BYTES);
        pseudonyms.keys().for_each(|value| values.insert(value));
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

    /// Another value of the same [shape](shape::like).
    pub(crate) fn of(&self, value: &str) -> String {
        let mut noise = self.noise(value);
        // A short value can draw itself, and one of mere punctuation always does.
        let mut draws = (0..DRAWS_MAX).map(|_| shape::like(value, &mut noise));
        draws.find(|drawn| drawn != value).unwrap_or_else(|| value.to_owned())
    }

    /// Endless bytes that follow from the key and the value. Both spellings of a UUID get the same.
    fn noise(&self, value: &str) -> impl Iterator<Item = u8> + use<> {
        let id = Uuid::try_parse(value).ok().filter(|_| value.len() == 36);
        let bytes = id.as_ref().map_or(value.as_bytes(), |id| id.as_bytes().as_slice());
        let seeded = Hmac::<Sha256>::new(&self.key.into()).chain_update(bytes);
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

#[cfg(test)]
mod tests;
