//! Lists of flows, and look-up.

use std::collections::BTreeSet;

use envelope::{Timestamp, ids};
use flows::{FlowState, Wait};
use uuid::Uuid;

use super::filter::{FlowFilter, cursor};
use super::mask::Mask;
use crate::access::Caller;
use crate::clock;
use crate::error::Error;
use crate::state::Observer;
use crate::store::{Counted, FlowRecord, ListPosition, Scope, Snapshot};
use crate::view::{Choices, FlowList, FlowRow, Lookup, Match, Tally, Time};

const PAGE: u16 = 50;
const MATCHES_MAX: usize = 20;
/// Counting reads an index entry for each flow, and a live page asks several times a second.
const COUNTED_MAX: u32 = 100_000;

/// The flows that match a filter, at one instant.
pub(super) struct Listing<'a> {
    snapshot: Snapshot,
    filter: &'a FlowFilter,
    /// All, also those that do not match.
    categories: Vec<Counted>,
    matching: Vec<i64>,
    started_by: Option<Uuid>,
    since: ListPosition,
    until: ListPosition,
}

impl Listing<'_> {
    /// The newest flows from the filter's cursor on.
    pub(super) async fn page(&mut self, limit: usize) -> sqlx::Result<Vec<FlowRecord>> {
        let Self { snapshot, filter, matching, .. } = self;
        let since = self.since.started_at;
        let before = filter.cursor.map_or(self.until, |cursor| cursor.min(self.until));
        let limit = i64::try_from(limit).unwrap_or(i64::MAX);
        match (self.started_by, filter.context.as_deref()) {
            (Some(starter), context) => {
                snapshot.page_started_by(starter, context, matching, since, before, limit).await
            }
            (None, Some(pair)) => snapshot.page_in_context(pair, matching, since, before, limit).await,
            (None, None) => snapshot.page(matching, since, before, limit).await,
        }
    }

    async fn total(&mut self) -> sqlx::Result<Option<u64>> {
        let FlowFilter { since, until, context, started_by, .. } = self.filter;
        if since.is_none() && until.is_none() && context.is_none() && started_by.is_none() {
            let matching = self.categories.iter().filter(|counted| self.filter.matches(&counted.category));
            return Ok(Some(matching.map(|counted| counted.flows).sum()));
        }
        let scope = Scope { categories: &self.matching, started_by: self.started_by, context: context.as_deref() };
        self.snapshot.count(scope, self.since..self.until, COUNTED_MAX).await
    }

    /// The number of flows before the filter's cursor, and the cursor of the page that ends there.
    async fn newer(&mut self, limit: u16) -> sqlx::Result<(Option<u64>, Option<ListPosition>)> {
        let Some(cursor) = self.filter.cursor else { return Ok((Some(0), None)) };
        let context = self.filter.context.as_deref();
        let scope = Scope { categories: &self.matching, started_by: self.started_by, context };
        let range = cursor.max(self.since)..self.until;
        let count = self.snapshot.count(scope, range.clone(), COUNTED_MAX).await?;
        if count.is_none_or(|count| count <= u64::from(limit)) {
            return Ok((count, None));
        }
        Ok((count, self.snapshot.position_after(scope, range, limit.into()).await?))
    }
}

impl Observer {
    /// One page of the flows that match.
    ///
    /// # Errors
    /// When the database is unavailable.
    pub async fn flow_list(&self, caller: &Caller, filter: &FlowFilter) -> Result<FlowList, Error> {
        let status = self.status();
        let limit = filter.limit.unwrap_or(PAGE);
        let mut listing = self.listing(filter).await?;
        let mut flows = listing.page(usize::from(limit) + 1).await?;
        let total = listing.total().await?;
        let (newer, previous) = listing.newer(limit).await?;
        let choices = choices(&listing.categories);
        // Frees its connection before the rows take one.
        drop(listing);
        let has_more = flows.len() > usize::from(limit);
        flows.truncate(usize::from(limit));
        let last = flows.last().filter(|_| has_more);
        let next_cursor =
            last.map(|last| cursor(ListPosition { started_at: last.started_at.into(), flow_id: last.flow_id }));
        let tally =
            |it: &FlowRecord| Tally { answered: it.parts_answered.unsigned_abs(), total: it.parts.unsigned_abs() };
        let parts = flows.iter().filter(|flow| flow.parts > 0).map(|it| (it.flow_id.to_string(), tally(it))).collect();
        Ok(FlowList {
            status,
            flows: self.rows(caller, flows).await?,
            total,
            newer,
            previous_cursor: previous.map(cursor),
            next_cursor,
            choices,
            parts,
        })
    }

    pub(super) async fn listing<'a>(&self, filter: &'a FlowFilter) -> Result<Listing<'a>, Error> {
        let now = clock::now();
        let started_by = match &filter.started_by {
            Some(name) => Some(self.flow_named(name).await?),
            None => None,
        };
        let mut snapshot = self.store.snapshot().await?;
        let categories = snapshot.categories().await?;
        let matching = categories.iter().filter(|it| filter.matches(&it.category)).map(|it| it.id).collect();
        let since = filter.since.map_or(clock::at(i64::MIN), |since| since.before(now));
        let since = ListPosition { started_at: since, flow_id: Uuid::nil() };
        let until = match filter.until {
            Some(until) => ListPosition { started_at: until.before(now), flow_id: Uuid::nil() },
            None => ListPosition { started_at: clock::at(i64::MAX), flow_id: Uuid::max() },
        };
        Ok(Listing { snapshot, filter, categories, matching, started_by, since, until })
    }

    /// The id of the flow with this id or key, whether or not it is stored.
    pub(super) async fn flow_named(&self, name: &str) -> Result<Uuid, Error> {
        let name = name.trim();
        match self.store.started_with(name).await?.as_slice() {
            [] => Ok(ids::flow(name)),
            [only] => Ok(*only),
            several => {
                let ids: Vec<String> = several.iter().map(Uuid::to_string).collect();
                Err(Error::Refused(format!("several flows have this key, so name one by its id: {}", ids.join(", "))))
            }
        }
    }

    /// The flows that a flow id, an event id or a key belongs to.
    ///
    /// # Errors
    /// When the query is empty, or the database is unavailable.
    pub async fn lookup(&self, caller: &Caller, query: &str) -> Result<Lookup, Error> {
        let status = self.status();
        let query = query.trim();
        if query.is_empty() {
            return Err(Error::invalid("q", "give a flow id, an event id or a key"));
        }
        let mut found: Vec<_> = self.store.started_with(query).await?.into_iter().map(|flow| ("flow", flow)).collect();
        let id = Uuid::try_parse(query).ok();
        if let Some(id) = id {
            found.extend(self.store.flow_of_event(id).await?.map(|flow| ("event", flow)));
        }
        // Services write a UUID in one form, however it is typed here.
        let key = id.map_or_else(|| query.to_owned(), |id| id.to_string());
        found.extend(self.store.flows_of_key(&key).await?.into_iter().map(|flow| ("key", flow)));
        let rank = |flow: Uuid| found.iter().position(|(_, found)| *found == flow).unwrap_or_default();
        let mut flows = self.store.flows(&found.iter().map(|(_, flow)| *flow).collect::<Vec<_>>()).await?;
        flows.sort_by_key(|flow| rank(flow.flow_id));
        flows.truncate(MATCHES_MAX);
        let rows = self.rows(caller, flows).await?.into_iter();
        let matches = rows.map(|flow| Match { matched: found[rank(flow.flow_id)].0.to_owned(), flow }).collect();
        Ok(Lookup { status, matches })
    }

    async fn rows(&self, caller: &Caller, flows: Vec<FlowRecord>) -> Result<Vec<FlowRow>, Error> {
        // A key that is the flow's id is in every link to the flow, so masking it would hide nothing.
        let with_own_key = flows.iter().filter(|flow| Uuid::try_parse(&flow.key).is_err());
        let mut mask = self.mask(caller);
        let ids = Vec::from_iter(with_own_key.map(|flow| flow.flow_id));
        if mask.is_active() && !ids.is_empty() {
            // Only keys are masked here, and a list must not take longer because one of its flows is long.
            self.store.first_messages(&ids, |_, rows| rows.iter().for_each(|row| mask.learn(&row.body))).await?;
        }
        let now = clock::now();
        Ok(flows.into_iter().map(|flow| row(flow, &mask, now)).collect())
    }
}

pub(super) fn row(flow: FlowRecord, mask: &Mask, now: Timestamp) -> FlowRow {
    let started_at = Timestamp::from(flow.started_at);
    FlowRow {
        flow_id: flow.flow_id,
        key: mask.text(&flow.key),
        cause: flow.category.shown_cause().map(str::to_owned),
        kind: flow.category.kind,
        state: flow.category.state,
        open: flow.category.is_open,
        anomalous: flow.category.anomalous,
        started_at: Time(started_at),
        duration_ms: flow.duration_ms,
        age_ms: now.unix_millis() - started_at.unix_millis(),
        event_count: flow.event_count.unsigned_abs(),
        last_event: flow.last_event,
        waiting_for: flow.waiting_for,
        service: flow.category.service,
    }
}

pub(super) fn not_found(name: &str) -> Error {
    Error::NotFound(format!("there is no flow {name:?}: it is unknown, has expired, or has not been read yet"))
}

fn choices(categories: &[Counted]) -> Choices {
    fn distinct<'a>(values: impl Iterator<Item = &'a String>) -> Vec<String> {
        values.collect::<BTreeSet<_>>().into_iter().cloned().collect()
    }
    let all = || categories.iter().map(|counted| &counted.category);
    Choices {
        states: FlowState::ALL.map(|state| state.as_str().to_owned()).into(),
        kinds: distinct(all().filter_map(|category| category.kind.as_ref())),
        causes: Wait::codes().into_iter().map(str::to_owned).collect(),
        events: distinct(all().flat_map(|category| &category.events)),
        services: distinct(all().filter_map(|category| category.service.as_ref())),
    }
}
