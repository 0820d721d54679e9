//! The protocol of `meshctl erase`, and the rule by which every store selects its records. No I/O.
//!
//! Flows are erased whole, because the rest of one would look stuck. A store is searched a page at a time, and keeps
//! nothing between requests: any replica can answer the next, and the value is never written down.

mod call;
mod search;
mod sightings;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::personal::tokens;
pub use call::{Answer, Call, ErasureStep, Messages, Plan, Scope};
pub use search::Search;
pub use sightings::{Sightings, Similar};

/// The most ids in one request, which then fits into NATS's default `max_payload`. Also the most flows in one erasure.
pub const IDS_MAX: usize = 20_000;

/// The store under which a service counts its encrypted replies.
pub const ENCRYPTED_REPLIES: &str = "encrypted replies";

/// The observer's name among the services.
pub const OBSERVER: &str = "mesh-observer";

/// The subject at which a service, or the observer, answers a [`Call`] with an [`Answer`].
pub fn subject(service: &str) -> String {
    format!("mesh.ctl.{service}.erase")
}

/// The data to erase.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Query {
    /// A personal value.
    pub value: Option<String>,
    /// The flows that were named, or found so far.
    pub flows: BTreeSet<Uuid>,
    /// Their events, for the records that do not name a flow.
    pub events: BTreeSet<Uuid>,
}

/// Asks for one page of a search.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Request {
    /// The data to find.
    pub query: Query,
    /// Makes the store erase what it finds. Without it, nothing changes.
    pub order: Option<Order>,
    /// The `next` of the previous page.
    pub cursor: Option<String>,
}

/// The record of who asked for an erasure.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Order {
    /// The same in every service.
    pub id: Uuid,
    /// The requester.
    pub who: String,
    /// The reason, such as a ticket.
    pub reason: String,
    /// Whether unfinished work is erased too.
    pub force: bool,
    /// The sequences that it removes from the start of the stream, which must not be taken for expired.
    #[serde(default)]
    pub head: Range<u64>,
}

/// An [`Answer`] without its sightings, as a tool reads it that sends a bare [`Request`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    /// One page.
    Page {
        /// The records that it found, or erased.
        found: SearchResult,
        /// The cursor of the next page, if there is one.
        next: Option<String>,
    },
    /// Why the request failed.
    Error(String),
}

/// A summary of selected records.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct SearchResult {
    /// Their number in each store.
    pub counts: BTreeMap<String, u64>,
    /// The stores in which some are unfinished work.
    pub open: BTreeSet<String>,
    /// Their flows.
    pub flows: BTreeSet<Uuid>,
    /// The events of those flows.
    pub events: BTreeSet<Uuid>,
    /// The service's buckets. The operator searches them, since a service can neither scan nor purge one.
    pub buckets: BTreeSet<String>,
}

impl SearchResult {
    /// Adds another page.
    pub fn add(&mut self, page: Self) {
        page.counts.into_iter().for_each(|(store, count)| *self.counts.entry(store).or_default() += count);
        self.open.extend(page.open);
        self.flows.extend(page.flows);
        self.events.extend(page.events);
        self.buckets.extend(page.buckets);
    }

    /// Whether it has more than [`IDS_MAX`] flows, so that the search can stop.
    pub fn is_too_large(&self) -> bool {
        self.flows.len() > IDS_MAX
    }
}

/// A row, message or entry.
#[derive(Debug, Default)]
pub struct Record<'a> {
    /// Its flow, if it is a copy of an event.
    pub flow: Option<Uuid>,
    /// The flows and events that it is about.
    pub about: Vec<Uuid>,
    /// Whether it is unfinished work.
    pub is_open: bool,
    /// Its fields that can hold a personal value, with the byte 0 or 1 between them.
    pub text: &'a [u8],
}

impl Record<'_> {
    /// The id that assigns it to one [`Scope`].
    fn id(&self) -> Uuid {
        self.flow.or(self.about.first().copied()).unwrap_or_default()
    }
}

/// The searchable text of a message.
pub fn text_of(message: &envelope::RawMessage) -> Vec<u8> {
    let headers = message.headers.iter().map(|(_, value)| value.as_bytes());
    Vec::from_iter(headers.chain([message.body.as_slice()])).join(&0)
}

/// The searchable text of JSON that the runtime wrote: its strings. One of its numbers, such as a stream sequence, could equal a
/// customer number.
pub fn strings_of(json: &[u8]) -> Vec<u8> {
    let strings = tokens::scan(json, &BTreeSet::new()).into_iter().filter(|it| it.kind == tokens::TokenKind::String);
    Vec::from_iter(strings.map(|token| token.text().into_bytes())).join(&0)
}

/// The id under which a query names a key's version. No key has a space, so it is never a flow's id.
pub fn key_id(key: &str) -> Uuid {
    envelope::ids::flow(&format!("key {key}"))
}

/// The id under which a query names the saga state with this key, if the event `occurrence` has caused its last step.
pub fn step_id(occurrence: Uuid, key: &str) -> Uuid {
    envelope::ids::flow(&format!("step {occurrence} {key}"))
}

/// The id under which a query names the saga states of this key, if neither the stream nor the observer has a flow with it.
pub fn state_id(key: &str) -> Uuid {
    envelope::ids::flow(&format!("state {key}"))
}

#[cfg(test)]
mod tests;
