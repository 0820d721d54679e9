//! Buffers the selected flows' events on disk, indexed by flow, so that memory does not grow with their bodies.

use std::collections::{HashMap, VecDeque};
use std::fs::File;
use std::os::unix::fs::FileExt;

use anyhow::Context;
use async_nats::HeaderMap;
use async_nats::jetstream::consumer::DeliverPolicy;
use async_nats::jetstream::stream::RawMessageErrorKind;
use envelope::{RawMessage, Timestamp, headers, ids};
use replay::protocol::FLOWS_MAX;
use replay::{Flow, GapCause, StoredEvent};
use uuid::Uuid;

use crate::base::output::Progress;
use crate::client::broker::Broker;
use crate::client::reader::Scan;
use crate::commands::flows::read;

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
    /// Reads the subjects of the flow's own key, from its first event to the end of the stream.
    pub(super) async fn search_own_key(&mut self, broker: &Broker) -> anyhow::Result<()> {
        let Some(first) = self.flow.events.first() else { return Ok(()) };
        let (mut spool, from) =
            (Spool::new([self.flow.id])?, DeliverPolicy::ByStartSequence { start_sequence: first.sequence() });
        spool.read(broker, &own_subjects(&first.metadata().key), from, u64::MAX).await?;
        self.flow.events.iter().try_for_each(|event| spool.add(event))?;
        spool.close();
        self.flow.events = spool.next_batch()?.into_iter().flatten().flat_map(|found| found.flow.events).collect();
        self.searched = Searched::OwnKey;
        Ok(())
    }
}

/// The subject filter that matches the events of a key.
pub(super) fn own_subjects(key: &str) -> String {
    format!("evt.*.*.*.{}", envelope::bucket(key))
}

#[derive(Debug, Default)]
struct Entry {
    /// Stream sequence, offset in the file and length of each event.
    events: Vec<(u64, u64, usize)>,
    searched: Searched,
    /// Whether `events` includes the first event of the flow's own key.
    has_root: bool,
}

#[derive(Debug)]
pub(super) struct Spool {
    file: File,
    end: u64,
    entries: HashMap<Uuid, Entry>,
    /// The remaining flows, oldest first.
    order: VecDeque<Uuid>,
}

impl Spool {
    pub(super) fn new(flows: impl IntoIterator<Item = Uuid>) -> anyhow::Result<Self> {
        let file = tempfile::tempfile().context("cannot make a temporary file")?;
        let entries = flows.into_iter().map(|flow| (flow, Entry::default())).collect();
        Ok(Self { file, end: 0, entries, order: VecDeque::new() })
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// The lowest stream sequence found for a flow.
    pub(super) fn first(&self, flow: Uuid) -> Option<u64> {
        self.entries.get(&flow)?.events.iter().map(|(sequence, ..)| *sequence).min()
    }

    pub(super) fn has_root(&self, flow: Uuid) -> bool {
        self.entries.get(&flow).is_some_and(|entry| entry.has_root)
    }

    pub(super) fn mark(&mut self, flow: Uuid, searched: Searched) {
        self.entries.entry(flow).or_default().searched = searched;
    }

    /// Stores an event of a selected flow, unless it is already stored.
    pub(super) fn add(&mut self, event: &StoredEvent) -> anyhow::Result<()> {
        let Some(entry) = self.entries.get_mut(&event.metadata().correlation_id) else { return Ok(()) };
        if entry.events.iter().all(|(sequence, ..)| *sequence != event.sequence()) {
            let bytes = serde_json::to_vec(event)?;
            self.file.write_all_at(&bytes, self.end).context("cannot write a temporary file")?;
            entry.events.push((event.sequence(), self.end, bytes.len()));
            let metadata = event.metadata();
            entry.has_root |=
                (metadata.hops, metadata.sequence) == (0, 1) && ids::flow(&metadata.key) == metadata.correlation_id;
            self.end += bytes.len() as u64;
        }
        Ok(())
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
                let (raw, stored_at) = (flows::raw_message(&message), Timestamp::from_offset(info.published));
                if let Ok(event) = StoredEvent::new(raw, info.stream_sequence, stored_at)
                    && self.entries.contains_key(&event.metadata().correlation_id)
                {
                    self.add(&event)?;
                }
            }
            progress.at(done);
        }
        Ok(())
    }

    /// Prefilters by the correlation id header, since most messages belong to other flows. A foreign producer's event may lack
    /// the header, and passes.
    fn may_want(&self, all: &HeaderMap) -> bool {
        let mut named =
            all.iter().filter(|(name, _)| AsRef::<str>::as_ref(*name).eq_ignore_ascii_case(headers::CE_CORRELATIONID));
        let flow = named.next().and_then(|(_, values)| values.first()?.as_str().parse().ok());
        flow.is_none_or(|flow: Uuid| self.entries.contains_key(&flow))
    }

    /// Finishes reading. After this, `next_batch` returns the flows, oldest first.
    pub(super) fn close(&mut self) {
        let mut firsts: Vec<_> = self.entries.keys().filter_map(|flow| Some((self.first(*flow)?, *flow))).collect();
        firsts.sort_unstable();
        self.order = firsts.into_iter().map(|(_, flow)| flow).collect();
    }

    /// Returns as many flows as fit into one request to a service.
    pub(super) fn next_batch(&mut self) -> anyhow::Result<Option<Vec<SpooledFlow>>> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while bytes < BATCH_BYTES && batch.len() < FLOWS_MAX {
            let Some(id) = self.order.pop_front() else { break };
            let Entry { mut events, searched, .. } = self.entries.remove(&id).unwrap_or_default();
            events.sort_unstable();
            let mut flow = Flow { id, ..Flow::default() };
            for (_, offset, length) in events {
                let mut line = vec![0; length];
                self.file.read_exact_at(&mut line, offset).context("cannot read a temporary file")?;
                let event: StoredEvent = serde_json::from_slice(&line)?;
                // Deduplicate republished events.
                if flow.event(event.id()).is_none() {
                    flow.events.push(event);
                    bytes += length;
                }
            }
            batch.push(SpooledFlow { flow, searched, gaps: Vec::new() });
        }
        Ok((!batch.is_empty()).then_some(batch))
    }
}

fn raw(subject: &str, headers: &HeaderMap, body: &[u8]) -> RawMessage {
    let lines =
        headers.iter().flat_map(|(name, values)| values.iter().map(|value| (name.to_string(), value.to_string())));
    RawMessage { subject: subject.to_owned(), headers: lines.collect(), body: body.to_vec() }
}

/// Reads the message at a stream sequence. Returns `None` if there is none, and an inner error if it is not an event.
pub(crate) async fn event_at(broker: &Broker, sequence: u64) -> anyhow::Result<Option<anyhow::Result<StoredEvent>>> {
    match broker.jetstream.get_stream_no_info(read::STREAM).await?.get_raw_message(sequence).await {
        Ok(message) => {
            let raw = raw(&message.subject, &message.headers, &message.payload);
            Ok(Some(StoredEvent::new(raw, sequence, Timestamp::from_offset(message.time)).map_err(Into::into)))
        }
        Err(error) if error.kind() == RawMessageErrorKind::NoMessageFound => Ok(None),
        Err(error) => Err(error).with_context(|| format!("cannot read message {sequence} of the stream")),
    }
}
