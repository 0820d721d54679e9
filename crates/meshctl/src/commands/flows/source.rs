//! Hands out the flows of a time window a few at a time, from the observer's index or from the stream.

use std::collections::HashSet;
use std::ops::Range;

use client::broker::Broker;
use envelope::Timestamp;
use flows::Kinds;
use flows::index::Filter;
use uuid::Uuid;

use super::batch::Batch;
use super::index::{FLOWS_AT_ONCE, Index};
use super::scan::{Scanner, Window};

/// The flows that may match a filter. The stream gives all that have an event in the window.
pub(super) struct Batches<'a> {
    broker: &'a Broker,
    kinds: &'a Kinds,
    now: Timestamp,
    source: Source<'a>,
    /// The start of the window. It is later than the filter's if the stream has too many flows.
    pub(super) since: Timestamp,
    /// The last stream sequence that is read.
    pub(super) as_of: u64,
    /// The number of open flows that the observer has left out for their age.
    pub(super) earlier: usize,
    /// The number of flows that the observer has left out because they rest.
    pub(super) resting: u64,
}

enum Source<'a> {
    /// The remaining flows, each with the stream sequence of its first event, the newest last.
    Index(&'a Index<'a>, Vec<(u64, Uuid)>),
    Stream(Box<Scanner<'a>>),
}

/// Stands for the first sequence of a flow that the observer has not selected, so that it is read first.
const UNKNOWN_SEQUENCE: u64 = u64::MAX;

impl<'a> Batches<'a> {
    pub(super) async fn open(
        broker: &'a Broker,
        index: Option<&'a Index<'a>>,
        kinds: &'a Kinds,
        filter: &Filter,
        now: Timestamp,
    ) -> anyhow::Result<Self> {
        let Some(index) = index else {
            let scanner = Scanner::open(broker, kinds, filter.since).await?;
            let Scanner { since, as_of, .. } = scanner;
            let source = Source::Stream(Box::new(scanner));
            return Ok(Self { broker, kinds, now, source, since, as_of, earlier: 0, resting: 0 });
        };
        let mut found = index.find(filter).await?;
        found.flows.sort_unstable();
        let mut batches = Self {
            broker,
            kinds,
            now,
            source: Source::Index(index, found.flows),
            since: filter.since,
            as_of: index.as_of(),
            earlier: found.earlier,
            resting: found.resting,
        };
        batches.include(index.changed());
        Ok(batches)
    }

    /// Adds flows that the observer may not have selected. Call it before the first batch.
    pub(super) fn include(&mut self, flows: impl Iterator<Item = Uuid>) {
        if let Source::Index(_, remaining) = &mut self.source {
            let mut new: HashSet<Uuid> = flows.collect();
            for (_, flow_id) in remaining.iter() {
                new.remove(flow_id);
            }
            remaining.extend(new.into_iter().map(|flow_id| (UNKNOWN_SEQUENCE, flow_id)));
        }
    }

    /// Saves reading the flows that are known to begin outside these stream sequences.
    pub(super) fn narrow(&mut self, range: &Range<u64>) {
        if let Source::Index(_, remaining) = &mut self.source {
            remaining.retain(|(first, _)| *first == UNKNOWN_SEQUENCE || range.contains(first));
        }
    }

    /// The next batch, and the window as it is now. The stream's oldest events expire while it is read.
    pub(super) async fn next(&mut self) -> anyhow::Result<Option<(Batch, Window)>> {
        let batch = match &mut self.source {
            Source::Stream(scanner) => scanner.next(self.now).await?,
            Source::Index(_, remaining) if remaining.is_empty() => None,
            Source::Index(index, remaining) => {
                let newest = remaining.split_off(remaining.len().saturating_sub(FLOWS_AT_ONCE));
                let flows = Vec::from_iter(newest.into_iter().map(|(_, flow_id)| flow_id));
                Some(index.batch(self.kinds, &flows, self.now).await?)
            }
        };
        let Some(batch) = batch else { return Ok(None) };
        Ok(Some((batch, Window::of(self.broker, self.since).await?)))
    }
}
