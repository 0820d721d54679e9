//! The protocol of `meshctl erase`, and the rule by which every store selects its records. No I/O.
//!
//! Flows are erased whole, because the rest of one would look stuck. A store is searched a page at a time, and keeps
//! nothing between requests: any replica can answer the next, and the value is never written down.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::personal::{BadValue, Needle};

/// The most flows and events in one erasure. Their ids fit into NATS's default `max_payload`.
pub const IDS_MAX: usize = 20_000;

/// The observer's name among the services.
pub const OBSERVER: &str = "mesh-observer";

/// The subject at which a service, or the observer, answers a [`Request`] with a [`Reply`].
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

/// The answer to a [`Request`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    /// One page.
    Page {
        /// The records that it found, or erased.
        found: Found,
        /// The cursor of the next page, if there is one.
        next: Option<String>,
    },
    /// Why the request failed.
    Error(String),
}

/// A summary of selected records.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Found {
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

impl Found {
    /// Adds another page.
    pub fn add(&mut self, page: Self) {
        page.counts.into_iter().for_each(|(store, count)| *self.counts.entry(store).or_default() += count);
        self.open.extend(page.open);
        self.flows.extend(page.flows);
        self.events.extend(page.events);
        self.buckets.extend(page.buckets);
    }

    /// Whether it has more than [`IDS_MAX`] ids, so that the search can stop.
    pub fn is_too_large(&self) -> bool {
        self.flows.len() + self.events.len() > IDS_MAX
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
    /// Everything in it that can hold a personal value.
    pub text: &'a [u8],
}

/// Selects the records for one request.
#[derive(Debug)]
pub struct Search<'a> {
    /// The request.
    pub request: &'a Request,
    /// The records that were selected so far.
    pub found: Found,
    needle: Option<Needle>,
}

impl<'a> Search<'a> {
    /// Starts with nothing found.
    ///
    /// # Errors
    /// When the request's value cannot be searched for.
    pub fn new(request: &'a Request) -> Result<Self, BadValue> {
        let needle = request.query.value.as_deref().map(Needle::new).transpose()?;
        Ok(Self { request, found: Found::default(), needle })
    }

    /// Whether the text holds the value.
    pub fn is_quoted_in(&self, text: &[u8]) -> bool {
        self.needle.as_ref().is_some_and(|needle| needle.is_in(text))
    }

    /// Whether the record is selected; if so, it is counted for `store`. An order spares a flow that began after the
    /// preview, and unless it is forced, work that did.
    pub fn selects(&mut self, store: &str, record: &Record<'_>) -> bool {
        let Request { query, order, .. } = self.request;
        let is_selected = match record.flow {
            Some(flow) => query.flows.contains(&flow) || order.is_none() && self.is_quoted_in(record.text),
            None => {
                record.about.iter().any(|id| query.events.contains(id) || query.flows.contains(id))
                    || self.is_quoted_in(record.text)
            }
        };
        if !is_selected || record.is_open && order.as_ref().is_some_and(|order| !order.force) {
            return false;
        }
        *self.found.counts.entry(store.to_owned()).or_default() += 1;
        self.found.open.extend(record.is_open.then(|| store.to_owned()));
        if let Some(flow) = record.flow {
            self.found.flows.insert(flow);
            self.found.events.extend(&record.about);
        }
        true
    }
}

/// The searchable text of a message.
pub fn text_of(message: &envelope::RawMessage) -> Vec<u8> {
    let headers = message.headers.iter().map(|(_, value)| value.as_bytes());
    Vec::from_iter(headers.chain([message.body.as_slice()])).join(&0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_order_spares_flows_and_work_that_the_preview_did_not_show() {
        let [shown, new] = [1, 2].map(Uuid::from_u128);
        let selects = |force: Option<bool>, flow, is_open| {
            let query = Query { value: Some("ann@x.org".to_owned()), flows: [shown].into(), ..Query::default() };
            let order = force.map(|force| Order {
                id: Uuid::nil(),
                who: String::new(),
                reason: String::new(),
                force,
                head: 0..0,
            });
            let record = Record { flow: Some(flow), about: Vec::new(), is_open, text: b"ann@x.org" };
            Search::new(&Request { query, order, cursor: None }).unwrap().selects("outbox", &record)
        };
        assert!(selects(None, new, true) && selects(Some(false), shown, false) && selects(Some(true), shown, true));
        assert!(!selects(Some(true), new, false) && !selects(Some(false), shown, true));
    }
}
