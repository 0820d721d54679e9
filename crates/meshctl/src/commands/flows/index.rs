//! Reads flows from the observer's index, which keeps an open flow after the stream has dropped its events.
//!
//! The events that the observer has not stored yet are read from the stream, so a lag changes no result.

mod excerpt;

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use async_nats::jetstream::consumer::DeliverPolicy;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use capture::StoredEvent;
use cli_base::clock;
use cli_base::output::{Escaped, duration, say};
use client::broker::{ANSWER_WITHIN, Broker, RequestError};
use client::reader::{self, Scan};
use envelope::{Metadata, RawMessage, Subject, Timestamp};
use flows::index::{
    EventCursor, EventPage, Filter, FlowPage, IndexedEvent, Query, Relations, Request, SUBJECT, Status,
};
use flows::links::Placement;
use futures_util::StreamExt;
use serde::de::DeserializeOwned;
use tokio::time::timeout;
use uuid::Uuid;

/// The most flows that one request names.
pub(super) const FLOWS_AT_ONCE: usize = 200;
/// An observer that lacks more events than this, or more bytes, is not used.
const TAIL_EVENTS_MAX: u64 = 20_000;
const TAIL_BYTES_MAX: usize = 64 << 20;
/// A healthy observer stores an event within a second, so a shorter lag is not worth a message.
const NOTABLE_LAG_MS: i64 = 5_000;
/// With equal retentions, the stream may drop an event this much later than the observer.
const EXPIRY_MARGIN: Duration = Duration::from_secs(60);
const READ_WITHIN: Duration = Duration::from_secs(30);

/// The index up to one stream sequence, and the stream's events after that.
#[derive(Debug)]
pub(crate) struct Index<'a> {
    broker: &'a Broker,
    status: Status,
    pub(crate) tail: Vec<StoredEvent>,
}

/// The result of reading the index, or `None` after telling the user why the stream is read instead.
pub(crate) fn or_stream<T>(result: anyhow::Result<T>) -> Option<T> {
    let explain = |error: &anyhow::Error| {
        say(format_args!("reading only the stream, without the observer: {}", Escaped(format!("{error:#}"))));
    };
    result.inspect_err(explain).ok()
}

impl<'a> Index<'a> {
    /// `None` if no observer serves an index to these credentials, or it cannot be used now.
    pub(crate) async fn open(broker: &'a Broker) -> Option<Self> {
        or_stream(Self::try_open(broker).await).flatten()
    }

    async fn try_open(broker: &'a Broker) -> anyhow::Result<Option<Self>> {
        let request = broker.request(SUBJECT, serde_json::to_vec(&Request::Status)?);
        let status: Status = match timeout(ANSWER_WITHIN, request).await.context("it does not answer")? {
            Err(RequestError::NobodyListens(_) | RequestError::Refused(_)) => return Ok(None),
            reply => parse(&reply?)?,
        };
        let end = reader::stream_state(broker).await?.last_seq;
        ensure!(status.sequence <= end, "it has not noticed yet that the stream was restored");
        let tail = if status.sequence < end { read_tail(broker, status.sequence).await? } else { Vec::new() };
        let lag_ms = tail.first().map_or(0, |oldest| clock::now().unix_millis() - oldest.stored_at().unix_millis());
        if lag_ms > NOTABLE_LAG_MS {
            say(format_args!("the observer lags by {}; newer events are read from the stream", duration(lag_ms)));
        }
        if status.is_rederiving {
            say("the observer is still applying changed declarations, and selects some flows by the earlier ones");
        }
        Ok(Some(Self { broker, status, tail }))
    }

    /// The last stream sequence that was read.
    pub(super) fn as_of(&self) -> u64 {
        self.tail.last().map_or(self.status.sequence, StoredEvent::sequence)
    }

    /// Fails if the observer may have dropped flows that ended after `since`, and that the stream still has.
    pub(super) async fn ensure_ended_flows(&self, since: Timestamp) -> anyhow::Result<()> {
        let kept_since = self.status.kept_since;
        let dropped = Timestamp::from_offset(kept_since.as_offset() - EXPIRY_MARGIN);
        let has_gap = since < dropped && reader::holds_older(self.broker, dropped).await?;
        ensure!(!has_gap, "it keeps no flow that ended before {kept_since}");
        Ok(())
    }

    /// All pages of the flows that may match, as one.
    pub(super) async fn find(&self, filter: &Filter) -> anyhow::Result<FlowPage> {
        let mut all: FlowPage = self.read(Query::Flows(filter.clone(), None)).await?;
        while all.next.is_some() {
            let page: FlowPage = self.read(Query::Flows(filter.clone(), all.next)).await?;
            all.flows.extend(page.flows);
            all.earlier += page.earlier;
            all.next = page.next;
        }
        Ok(all)
    }

    /// The flows that the events of the tail may have changed.
    pub(super) fn changed(&self) -> impl Iterator<Item = Uuid> {
        self.tail.iter().flat_map(|event| flows_named_by(event.metadata()))
    }

    pub(crate) async fn relations(&self, flows: &[Uuid]) -> anyhow::Result<Relations> {
        let mut all = Relations::default();
        for flows in flows.chunks(FLOWS_AT_ONCE) {
            let some: Relations = self.read(Query::Relations(flows.to_vec())).await?;
            all.links.extend(some.links);
            all.moved.extend(some.moved);
            all.finished.extend(some.finished);
        }
        Ok(all)
    }

    /// The flows that a key has started, each with the name of its first event. Those of the tail are left out.
    pub(super) async fn started_with(&self, key: &str) -> anyhow::Result<BTreeMap<Uuid, String>> {
        self.read(Query::StartedWith(key.to_owned())).await
    }

    /// The keys that started those of these flows that the index has.
    pub(super) async fn keys(&self, flows: &[Uuid]) -> anyhow::Result<HashMap<Uuid, String>> {
        let mut keys = HashMap::new();
        for flows in flows.chunks(FLOWS_AT_ONCE) {
            keys.extend(self.read::<HashMap<Uuid, String>>(Query::Keys(flows.to_vec())).await?);
        }
        Ok(keys)
    }

    /// Calls `take` with each event of these flows, except those of the tail.
    pub(crate) async fn events(
        &self,
        flows: &[Uuid],
        mut take: impl FnMut(&StoredEvent, Placement) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        for flows in flows.chunks(FLOWS_AT_ONCE) {
            self.pages(|cursor| Query::Events(flows.to_vec(), cursor), &mut take).await?;
        }
        Ok(())
    }

    async fn pages(
        &self,
        query: impl Fn(Option<EventCursor>) -> Query,
        mut take: impl FnMut(&StoredEvent, Placement) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut cursor = None;
        loop {
            let page: EventPage = self.read(query(cursor)).await?;
            for event in page.events {
                let placement = Placement::new(event.flow_id, event.cause_flow);
                take(&decode(event)?, placement)?;
            }
            cursor = page.next;
            if cursor.is_none() {
                return Ok(());
            }
        }
    }

    async fn read<T: DeserializeOwned>(&self, query: Query) -> anyhow::Result<T> {
        let request = serde_json::to_vec(&Request::Read { up_to: self.status.sequence, query })?;
        let client = &self.broker.client;
        let inbox = client.new_inbox();
        let mut parts = client.subscribe(inbox.clone()).await?;
        client.publish_with_reply(SUBJECT, inbox, request.into()).await?;
        let mut reply: Vec<u8> = Vec::new();
        loop {
            let part = timeout(READ_WITHIN, parts.next()).await.ok().flatten();
            let part = part.filter(|part| part.status.is_none()).context("it has stopped answering")?;
            reply.extend_from_slice(&part.payload);
            if let Some((length, json)) = reply.split_first_chunk()
                && json.len() as u64 >= u64::from_be_bytes(*length)
            {
                return parse(json);
            }
        }
    }
}

fn parse<T: DeserializeOwned>(json: &[u8]) -> anyhow::Result<T> {
    let reply: Result<T, String> = serde_json::from_slice(json).context("its reply cannot be read")?;
    reply.map_err(|why| anyhow!(why))
}

fn decode(event: IndexedEvent) -> anyhow::Result<StoredEvent> {
    let metadata = Metadata::from_headers(event.headers.iter().map(|(name, value)| (name.as_str(), value.as_str())))?;
    let subject = Subject::new(&metadata.event_type, &metadata.key)?.to_string();
    let raw = RawMessage { subject, headers: event.headers, body: STANDARD.decode(event.body)? };
    Ok(StoredEvent::new(raw, event.stream_sequence, event.stored_at)?)
}

async fn read_tail(broker: &Broker, after: u64) -> anyhow::Result<Vec<StoredEvent>> {
    let mut scan = Scan::open(broker, "evt.>", DeliverPolicy::ByStartSequence { start_sequence: after + 1 }).await?;
    let total = scan.total();
    let mut tail = Vec::new();
    let mut bytes = 0;
    for _ in 0..total {
        ensure!(total <= TAIL_EVENTS_MAX && bytes <= TAIL_BYTES_MAX, "it lags by {total} events");
        let Some(message) = scan.next().await? else { break };
        let info = message.info().map_err(|error| anyhow!("a delivery without its sequence: {error}"))?;
        bytes += message.length;
        // A message without an envelope belongs to no flow.
        let event = StoredEvent::new(flows::raw_message(&message), info.stream_sequence, info.published.into());
        tail.extend(event.ok().filter(|event| event.metadata().event_type.name != flows::ROUTE_PROBED));
    }
    Ok(tail)
}

/// The flows that an event names by its headers or its key.
fn flows_named_by(event: &Metadata) -> impl Iterator<Item = Uuid> + use<> {
    [event.correlation_id, event.flow_of_key()].into_iter().chain(event.started_by())
}
