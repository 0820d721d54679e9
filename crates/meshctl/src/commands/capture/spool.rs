//! Buffers the selected flows' events on disk, indexed by flow, so that memory does not grow with their bodies.

use std::collections::{HashMap, HashSet, VecDeque};
use std::fs::File;
use std::os::unix::fs::FileExt;

use anyhow::Context;
use async_nats::HeaderMap;
use async_nats::jetstream::consumer::DeliverPolicy;
use capture::protocol::FLOWS_MAX;
use capture::{Flow, GapCause, StoredEvent};
use cli_base::output::Progress;
use client::broker::Broker;
use client::reader::Scan;
use envelope::{Timestamp, headers, ids};
use flows::Kinds;
use flows::links::Links;
use uuid::Uuid;

use super::families::Families;

/// The size of the events in one request to a service: a quarter of the server's default maximum payload.
const BATCH_BYTES: usize = 256 << 10;

/// A flow that was read from the stream and is not yet written to the capture.
#[derive(Debug)]
pub(super) struct SpooledFlow {
    pub(super) flow: Flow,
    pub(super) searched: Searched,
    /// Cause, service and detail.
    pub(super) gaps: Vec<(GapCause, Option<String>, String)>,
}

/// How much of the stream was searched for a flow's events.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Searched {
    #[default]
    All,
    /// The subjects of the flow's own key.
    OwnKey,
    /// The messages right after the flow's start.
    Beginning,
}

impl SpooledFlow {
    /// Whether it has started another flow, or another has started it.
    pub(super) fn is_linked(&self) -> bool {
        let mut events = self.flow.events.iter().map(StoredEvent::metadata);
        events.any(|event| event.correlation_id != self.flow.id || event.started_by().is_some())
    }

    /// Reads the subjects of the flow's own key, from its first event to the end of the stream.
    pub(super) async fn search_own_key(&mut self, broker: &Broker) -> anyhow::Result<()> {
        let Some(first) = self.flow.events.first() else { return Ok(()) };
        let mut spool = Spool::new([self.flow.id], Kinds::default())?;
        let from = DeliverPolicy::ByStartSequence { start_sequence: first.sequence() };
        spool.read(broker, &own_subjects(&first.metadata().key), from, u64::MAX).await?;
        self.flow.events.iter().try_for_each(|event| spool.add(event))?;
        spool.close()?;
        self.flow.events = spool.next_batch()?.into_iter().flatten().flat_map(|found| found.flow.events).collect();
        self.searched = Searched::OwnKey;
        Ok(())
    }
}

/// The subject filter that matches the events of a key.
pub(super) fn own_subjects(key: &str) -> String {
    format!("evt.*.*.*.{}", envelope::bucket(key))
}

/// The place of an event in the stream, by which it is sorted, and in the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    sequence: u64,
    offset: u64,
    length: usize,
}

#[derive(Debug, Default)]
struct Entry {
    /// The events whose headers name the flow. Once the spool is closed, those that are captured with it.
    events: Vec<Position>,
    /// The stream sequence of the event with which another flow has started it.
    started_at: Option<u64>,
    searched: Searched,
    /// Whether `events` includes the first event of the flow's own key.
    has_root: bool,
}

#[derive(Debug)]
pub(super) struct Spool {
    file: File,
    end: u64,
    kinds: Kinds,
    selected: HashSet<Uuid>,
    /// The selected flows, and those that are linked to them.
    entries: HashMap<Uuid, Entry>,
    has_links: bool,
    /// The remaining flows, oldest first.
    order: VecDeque<Uuid>,
}

impl Spool {
    pub(super) fn new(flows: impl IntoIterator<Item = Uuid>, kinds: Kinds) -> anyhow::Result<Self> {
        let file = tempfile::tempfile().context("cannot make a temporary file")?;
        let selected = HashSet::from_iter(flows);
        let entries = selected.iter().map(|flow| (*flow, Entry::default())).collect();
        Ok(Self { file, end: 0, kinds, selected, entries, has_links: false, order: VecDeque::new() })
    }

    /// Adds a flow that is linked with a selected one, so that its events can come in any order.
    pub(super) fn link(&mut self, flow: Uuid) {
        self.has_links = true;
        self.entries.entry(flow).or_default();
    }

    /// Whether a selected flow was seen to start another, or to be started by one.
    pub(super) fn has_links(&self) -> bool {
        self.has_links
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// The lowest stream sequence found for a flow.
    pub(super) fn first(&self, flow: Uuid) -> Option<u64> {
        let entry = self.entries.get(&flow)?;
        entry.events.iter().map(|position| position.sequence).chain(entry.started_at).min()
    }

    pub(super) fn has_root(&self, flow: Uuid) -> bool {
        self.entries.get(&flow).is_some_and(|entry| entry.has_root)
    }

    pub(super) fn mark(&mut self, flow: Uuid, searched: Searched) {
        self.entries.entry(flow).or_default().searched = searched;
    }

    /// Stores an event of a selected or linked flow, unless it is already stored.
    pub(super) fn add(&mut self, event: &StoredEvent) -> anyhow::Result<()> {
        self.follow_link(event);
        let Some(entry) = self.entries.get_mut(&event.metadata().correlation_id) else { return Ok(()) };
        if entry.events.iter().all(|position| position.sequence != event.sequence()) {
            let bytes = serde_json::to_vec(event)?;
            self.file.write_all_at(&bytes, self.end).context("cannot write a temporary file")?;
            entry.events.push(Position { sequence: event.sequence(), offset: self.end, length: bytes.len() });
            let metadata = event.metadata();
            entry.has_root |=
                (metadata.hops, metadata.sequence) == (0, 1) && ids::is_flow_of(metadata.correlation_id, &metadata.key);
            self.end += bytes.len() as u64;
        }
        Ok(())
    }

    /// If the event links a known flow to another, stores the events of both from now on.
    fn follow_link(&mut self, event: &StoredEvent) {
        let Some(link) = Links::default().place(&self.kinds, event.metadata()).link else { return };
        if self.entries.contains_key(&link.header_flow) || self.entries.contains_key(&link.flow_id) {
            self.has_links = true;
            self.entries.entry(link.header_flow).or_default();
            self.entries.entry(link.flow_id).or_default().started_at.get_or_insert(event.sequence());
        }
    }

    /// Reads the matching subjects to the end of the stream. Returns false, and reads nothing, if they hold more than `most`
    /// messages.
    pub(super) async fn read(
        &mut self,
        broker: &Broker,
        filter: &str,
        from: DeliverPolicy,
        most: u64,
    ) -> anyhow::Result<bool> {
        let scan = Scan::open(broker, filter, from).await?;
        let total = scan.total();
        if total <= most {
            self.take(scan, total).await?;
        }
        Ok(total <= most)
    }

    /// Reads the first `most` messages of the matching subjects. Returns true if there are no more.
    pub(super) async fn read_first(
        &mut self,
        broker: &Broker,
        filter: &str,
        from: DeliverPolicy,
        most: u64,
    ) -> anyhow::Result<bool> {
        let scan = Scan::open(broker, filter, from).await?;
        let total = scan.total();
        self.take(scan, total.min(most)).await?;
        Ok(total <= most)
    }

    async fn take(&mut self, mut scan: Scan, total: u64) -> anyhow::Result<()> {
        if total == 0 {
            return Ok(());
        }
        let mut progress = Progress::new("reading the stream", total);
        // Ignore messages published during the scan, or it would never end on a busy mesh.
        for done in 1..=total {
            let Some(message) = scan.next().await? else { break };
            let info = message.info().map_err(|error| anyhow::anyhow!("a delivery without its sequence: {error}"))?;
            if message.headers.as_ref().is_none_or(|headers| self.may_want(headers)) {
                let raw = flows::raw_message(&message);
                let stored_at = Timestamp::from_offset(info.published);
                if let Ok(event) = StoredEvent::new(raw, info.stream_sequence, stored_at) {
                    self.add(&event)?;
                }
            }
            progress.at(done);
        }
        Ok(())
    }

    /// Prefilters by the headers that name a flow, since most messages belong to other flows. A foreign producer's event may
    /// lack the correlation id, and passes.
    fn may_want(&self, all: &HeaderMap) -> bool {
        let value = |wanted: &str| {
            let (_, values) = all.iter().find(|(name, _)| AsRef::<str>::as_ref(*name).eq_ignore_ascii_case(wanted))?;
            Some(values.first()?.as_str())
        };
        let is_known = |flow: Uuid| self.entries.contains_key(&flow);
        value(headers::CE_CORRELATIONID).and_then(|id| id.parse().ok()).is_none_or(is_known)
            || value(headers::CE_STARTEDBY).and_then(|id| id.parse().ok()).is_some_and(is_known)
            || value(headers::CE_KEYFLOW).and_then(|id| id.parse().ok()).is_some_and(is_known)
            || value(headers::CE_SUBJECT).map(ids::flow).is_some_and(is_known)
    }

    /// Finishes reading. After this, `next_batch` returns the flows, oldest first.
    pub(super) fn close(&mut self) -> anyhow::Result<()> {
        if self.has_links {
            self.group_families()?;
        }
        let mut firsts: Vec<_> = self.entries.keys().filter_map(|flow| Some((self.first(*flow)?, *flow))).collect();
        firsts.sort_unstable();
        self.order = firsts.into_iter().map(|(_, flow)| flow).collect();
        Ok(())
    }

    /// Gives each event to the selected flow with which it is replayed, and drops the others.
    fn group_families(&mut self) -> anyhow::Result<()> {
        let mut positions = Vec::from_iter(self.entries.values_mut().flat_map(|entry| entry.events.drain(..)));
        positions.sort_unstable();
        let mut families = Families::new(self.selected.iter().copied());
        for position in positions {
            if let Some(family) = families.place(&self.kinds, self.load(position)?.metadata()) {
                self.entries.entry(family).or_default().events.push(position);
            }
        }
        self.entries.retain(|_, entry| !entry.events.is_empty());
        Ok(())
    }

    fn load(&self, Position { offset, length, .. }: Position) -> anyhow::Result<StoredEvent> {
        let mut line = vec![0; length];
        self.file.read_exact_at(&mut line, offset).context("cannot read a temporary file")?;
        Ok(serde_json::from_slice(&line)?)
    }

    /// Returns as many flows as fit into one request to a service.
    pub(super) fn next_batch(&mut self) -> anyhow::Result<Option<Vec<SpooledFlow>>> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while bytes < BATCH_BYTES && batch.len() < FLOWS_MAX {
            let Some(id) = self.order.pop_front() else { break };
            let Entry { mut events, searched, .. } = self.entries.remove(&id).unwrap_or_default();
            events.sort_unstable();
            let mut flow = Flow { id, ..Flow::default() };
            for position in events {
                let event = self.load(position)?;
                // Deduplicate republished events.
                if flow.event(event.id()).is_none() {
                    flow.events.push(event);
                    bytes += position.length;
                }
            }
            batch.push(SpooledFlow { flow, searched, gaps: Vec::new() });
        }
        Ok((!batch.is_empty()).then_some(batch))
    }
}

#[cfg(test)]
mod tests;
