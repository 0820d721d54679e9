//! The events of the wanted flows, sorted by flow on disk, so that memory does not grow with their bodies.

use std::collections::{HashMap, VecDeque};
use std::fs::File;
use std::os::unix::fs::FileExt;

use anyhow::Context;
use async_nats::HeaderMap;
use async_nats::jetstream::consumer::DeliverPolicy;
use async_nats::jetstream::stream::RawMessageErrorKind;
use envelope::{RawMessage, Timestamp, headers};
use replay::protocol::FLOWS_MAX;
use replay::{Flow, GapCause, StoredEvent};
use uuid::Uuid;

use crate::base::output::Progress;
use crate::client::broker::Broker;
use crate::commands::flows::read;

/// The events of one request to a service: a quarter of what a server lets pass by default.
const BATCH_BYTES: usize = 256 << 10;

/// A flow on its way into the file.
#[derive(Debug)]
pub(super) struct Found {
    pub(super) flow: Flow,
    /// Whether only events about its own key were looked for in the stream.
    pub(super) is_own_key_only: bool,
    /// Cause, service and detail.
    pub(super) gaps: Vec<(GapCause, Option<String>, String)>,
}

#[derive(Debug, Default)]
struct Entry {
    /// Stream sequence, offset in the file and length of each event.
    events: Vec<(u64, u64, usize)>,
    is_own_key_only: bool,
}

#[derive(Debug)]
pub(super) struct Spool {
    file: File,
    end: u64,
    entries: HashMap<Uuid, Entry>,
    /// The flows that are left, oldest first.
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

    /// The stream sequence of the first event that was found of a flow.
    pub(super) fn first(&self, flow: Uuid) -> Option<u64> {
        self.entries.get(&flow)?.events.iter().map(|(sequence, ..)| *sequence).min()
    }

    pub(super) fn mark_own_key_only(&mut self, flow: Uuid) {
        self.entries.entry(flow).or_default().is_own_key_only = true;
    }

    /// Keeps an event of a wanted flow, unless it is here already.
    pub(super) fn add(&mut self, event: &StoredEvent) -> anyhow::Result<()> {
        let Some(entry) = self.entries.get_mut(&event.metadata().correlation_id) else { return Ok(()) };
        if entry.events.iter().all(|(sequence, ..)| *sequence != event.sequence()) {
            let bytes = serde_json::to_vec(event)?;
            self.file.write_all_at(&bytes, self.end).context("cannot write a temporary file")?;
            entry.events.push((event.sequence(), self.end, bytes.len()));
            self.end += bytes.len() as u64;
        }
        Ok(())
    }

    /// Reads these subjects to the end of the stream. False, with nothing read, when they hold more than `most` messages.
    pub(super) async fn read(
        &mut self,
        broker: &Broker,
        filter: &str,
        from: DeliverPolicy,
        most: u64,
    ) -> anyhow::Result<bool> {
        let consumer = read::open(broker, filter, from).await?;
        let total = consumer.cached_info().num_pending;
        if total == 0 || total > most {
            return Ok(total == 0);
        }
        let (mut messages, mut progress) = (consumer.messages().await?, Progress::new("reading the stream", total));
        // What is published meanwhile is not waited for: on a busy mesh the end would never come.
        for done in 1..=total {
            let message = read::next(&mut messages).await?;
            let info = message.info().map_err(|error| anyhow::anyhow!("a delivery without its sequence: {error}"))?;
            if let Some(headers) = message.headers.as_ref().filter(|headers| self.wants(headers)) {
                let raw = raw(&message.subject, headers, &message.payload);
                if let Ok(event) = StoredEvent::new(raw, info.stream_sequence, Timestamp::from_offset(info.published)) {
                    self.add(&event)?;
                }
            }
            progress.at(done);
            if info.pending == 0 {
                break;
            }
        }
        Ok(true)
    }

    /// Decided by one header, since most messages are of other flows.
    fn wants(&self, all: &HeaderMap) -> bool {
        let mut named =
            all.iter().filter(|(name, _)| AsRef::<str>::as_ref(*name).eq_ignore_ascii_case(headers::CE_CORRELATIONID));
        let flow = named.next().and_then(|(_, values)| values.first()?.as_str().parse().ok());
        flow.is_some_and(|flow: Uuid| self.entries.contains_key(&flow))
    }

    /// Ends the reading: from here on the flows are handed out, oldest first.
    pub(super) fn close(&mut self) {
        let mut firsts: Vec<_> = self.entries.keys().filter_map(|flow| Some((self.first(*flow)?, *flow))).collect();
        firsts.sort_unstable();
        self.order = firsts.into_iter().map(|(_, flow)| flow).collect();
    }

    /// As many flows as one request to a service takes.
    pub(super) fn next_batch(&mut self) -> anyhow::Result<Option<Vec<Found>>> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while bytes < BATCH_BYTES && batch.len() < FLOWS_MAX {
            let Some(id) = self.order.pop_front() else { break };
            let Entry { mut events, is_own_key_only } = self.entries.remove(&id).unwrap_or_default();
            events.sort_unstable();
            let mut flow = Flow { id, ..Flow::default() };
            for (_, offset, length) in events {
                let mut line = vec![0; length];
                self.file.read_exact_at(&mut line, offset).context("cannot read a temporary file")?;
                let event: StoredEvent = serde_json::from_slice(&line)?;
                // An event that was published again is one event.
                if flow.event(event.id()).is_none() {
                    flow.events.push(event);
                    bytes += length;
                }
            }
            batch.push(Found { flow, is_own_key_only, gaps: Vec::new() });
        }
        Ok((!batch.is_empty()).then_some(batch))
    }
}

fn raw(subject: &str, headers: &HeaderMap, body: &[u8]) -> RawMessage {
    let lines =
        headers.iter().flat_map(|(name, values)| values.iter().map(|value| (name.to_string(), value.to_string())));
    RawMessage { subject: subject.to_owned(), headers: lines.collect(), body: body.to_vec() }
}

/// The message at one sequence of the stream: none when there is no such message, and an error inside when it is no event.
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
