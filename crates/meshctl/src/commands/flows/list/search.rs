//! Finds the flows of a selector, batch by batch, and keeps only what its caller needs of them.

use std::collections::{BTreeMap, HashMap};

use client::broker::Broker;
use client::declarations::Declarations;
use envelope::Timestamp;
use flows::links::Links;
use uuid::Uuid;

use super::{Selected, Selector, first_sequence};
use crate::commands::flows::batch::Batch;
use crate::commands::flows::index::{self, Index};
use crate::commands::flows::source::Batches;
use crate::commands::flows::waiting::{Liveness, Seen};

/// Asks for the newest `limit` flows that began before the stream sequence `before`, as they are at `now`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Bounds {
    pub(super) before: u64,
    pub(super) limit: usize,
    pub(super) now: Timestamp,
}

/// The result of a search.
#[derive(Debug)]
pub(super) struct Selection<T> {
    /// By the stream sequence of the flow's first event.
    pub(super) flows: BTreeMap<u64, T>,
    pub(super) as_of: u64,
    pub(super) begun_earlier: usize,
}

/// The keys of the flows that have started others.
pub(super) type Starters = HashMap<Uuid, String>;

/// One search for the flows of a selector.
pub(super) struct Search<'a> {
    pub(super) selector: &'a Selector,
    pub(super) broker: &'a Broker,
    pub(super) declarations: &'a Declarations,
    pub(super) bounds: Bounds,
    pub(super) asks_services: bool,
}

impl Search<'_> {
    /// Searches the index, or else the stream. `keep` turns the selected flows of each batch into what is kept of them.
    pub(super) async fn run<T>(
        &self,
        index: Option<&Index<'_>>,
        mut keep: impl FnMut(Vec<Selected>, &Links, &Starters) -> Vec<T>,
    ) -> anyhow::Result<Selection<T>> {
        if index.is_some()
            && let Some(selection) = index::or_stream(self.run_in(index, &mut keep).await)
        {
            return Ok(selection);
        }
        self.run_in(None, &mut keep).await
    }

    async fn run_in<T>(
        &self,
        index: Option<&Index<'_>>,
        keep: &mut impl FnMut(Vec<Selected>, &Links, &Starters) -> Vec<T>,
    ) -> anyhow::Result<Selection<T>> {
        let Self { selector, broker, declarations, bounds: Bounds { before, limit, now }, .. } = *self;
        let kinds = declarations.kinds();
        let services = &declarations.catalogue.services;
        let filter = selector.filter(now);
        if let Some(index) = index.filter(|_| selector.states().any(|state| !state.is_open())) {
            index.ensure_ended_flows(filter.since).await?;
        }
        let mut batches = Batches::open(broker, index, &kinds, &filter, now).await?;
        let as_of = batches.as_of;
        let mut selection = Selection { flows: BTreeMap::new(), as_of, begun_earlier: batches.earlier };
        let mut liveness = Liveness::default();
        let mut range = 0..before;
        batches.narrow(&range);
        while let Some((Batch { mut flows, linked, finished, links }, window)) = batches.next().await? {
            let seen = Seen::new(&kinds, services, &links, as_of, flows.iter().chain(&linked)).with_finished(&finished);
            let starters = flows.iter().chain(&linked).filter(|flow| !links.started(flow.flow_id).is_empty());
            let starters: Starters = starters.map(|flow| (flow.flow_id, flow.name())).collect();
            // The index also gives the whole of an older flow that has just had an event.
            flows.retain(|flow| index.is_none() || flow.started_at >= filter.since);
            selection.begun_earlier += flows.extract_if(.., |flow| window.begins_after(flow, &kinds)).count();
            flows.retain(|flow| selector.may_want(flow) && range.contains(&first_sequence(flow)));
            if !selector.needs_waits() {
                flows.sort_by_key(|flow| std::cmp::Reverse(first_sequence(flow)));
                flows.truncate(limit);
            }
            let selected = if self.asks_services {
                selector.by_waits(broker, flows, &seen, &mut liveness).await?
            } else {
                flows.into_iter().map(|timeline| Selected { timeline, waits: None }).collect()
            };
            let sequences = Vec::from_iter(selected.iter().map(|it| first_sequence(&it.timeline)));
            selection.flows.extend(sequences.into_iter().zip(keep(selected, &links, &starters)));
            if selection.flows.len() >= limit {
                range.start = selection.flows.keys().nth_back(limit - 1).copied().unwrap_or_default();
                selection.flows = selection.flows.split_off(&range.start);
                batches.narrow(&range);
            }
        }
        Ok(selection)
    }
}
