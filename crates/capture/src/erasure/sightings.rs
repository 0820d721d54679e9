//! The places where a search saw the value or something like it, which the operator reads before an erasure.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use uuid::Uuid;

/// The most similar texts that are listed. With [`TEXT_CHARS_MAX`], it keeps a reply within NATS's default `max_payload`.
const SIMILAR_MAX: usize = 200;
const TEXT_CHARS_MAX: usize = 300;
/// The most field names, since a map may be keyed by ids.
const FIELDS_MAX: usize = 20;
/// The most flows of one similar text.
const FLOWS_MAX: usize = 3;

/// The texts that a search saw. A similar text's id is a digest of it, so that it is the same in every store and every run.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Sightings {
    /// The fields of events that hold the value itself.
    pub fields: BTreeSet<String>,
    /// The fields that hold it in other records, unless those belong to a flow of the query.
    #[serde(default)]
    pub other_fields: BTreeSet<String>,
    /// The similar texts that the operator has chosen to erase too, by id.
    pub chosen: BTreeMap<String, String>,
    /// The similar texts in records that stay, by id.
    pub similar: BTreeMap<String, Similar>,
    /// The ids of the similar texts that stand for saga states, which may be those of the query's flows.
    #[serde(default)]
    pub undecided: BTreeSet<String>,
    /// Whether there are more similar texts than are listed.
    pub has_more: bool,
    /// The places that may hold the value, and that an erasure cannot clear.
    pub beyond_reach: BTreeSet<String>,
}

/// A text that resembles the value, and may be another person's.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Similar {
    /// The resemblance, with the text around it.
    pub text: String,
    /// The number of records that have it, in each store.
    pub records: BTreeMap<String, u64>,
    /// Some of their flows.
    pub flows: BTreeSet<Uuid>,
}

impl Sightings {
    /// Adds those of another page or store. `prefix` goes before the names of its stores.
    pub fn add(&mut self, other: Self, prefix: &str) {
        self.fields.extend(other.fields);
        self.other_fields.extend(other.other_fields);
        self.undecided.extend(other.undecided);
        self.chosen.extend(other.chosen);
        self.has_more |= other.has_more;
        self.beyond_reach.extend(other.beyond_reach.iter().map(|place| format!("{prefix}{place}")));
        for (id, Similar { text, records, flows }) in other.similar {
            let records = records.into_iter().map(|(store, count)| (format!("{prefix}{store}"), count)).collect();
            self.list(id, Similar { text, records, flows });
        }
    }

    /// The fields that hold the value, in records of any kind.
    pub fn all_fields(&self) -> BTreeSet<String> {
        &self.fields | &self.other_fields
    }

    pub(super) fn saw_field(&mut self, name: &str, is_in_event: bool) {
        let fields = if is_in_event { &mut self.fields } else { &mut self.other_fields };
        if fields.len() < FIELDS_MAX {
            fields.insert(shortened(name));
        }
    }

    /// Returns true if one of a record's similar texts is among `also`. Otherwise it lists them all.
    pub(super) fn saw_similar(
        &mut self,
        texts: &BTreeSet<String>,
        also: &BTreeSet<String>,
        store: &str,
        flow: Option<Uuid>,
    ) -> bool {
        let texts = texts.iter().map(|text| (id_of(text), shortened(text)));
        let (chosen, others): (Vec<_>, Vec<_>) = texts.partition(|(id, _)| also.contains(id));
        if !chosen.is_empty() {
            self.chosen.extend(chosen);
            return true;
        }
        for (id, text) in others {
            self.list(id, Similar { text, records: [(store.to_owned(), 1)].into(), flows: flow.into_iter().collect() });
        }
        false
    }

    fn list(&mut self, id: String, more: Similar) {
        if self.similar.len() == SIMILAR_MAX && !self.similar.contains_key(&id) {
            self.has_more = true;
            return;
        }
        let listed = self.similar.entry(id).or_default();
        listed.text = more.text;
        more.records.into_iter().for_each(|(store, count)| *listed.records.entry(store).or_default() += count);
        listed.flows = listed.flows.union(&more.flows).take(FLOWS_MAX).copied().collect();
    }
}

pub(super) fn id_of(text: &str) -> String {
    hex::encode(&Sha256::digest(text)[..6])
}

fn shortened(text: &str) -> String {
    text.char_indices().nth(TEXT_CHARS_MAX).map_or_else(|| text.to_owned(), |(at, _)| format!("{}…", &text[..at]))
}
