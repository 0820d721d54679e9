//! Finds the messages to erase in the event stream, tells whether their flows are open, and deletes them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use anyhow::{Context, bail};
use capture::erasure::{self, Messages, Record, Search};
use cli_base::clock;
use cli_base::output::Progress;
use client::broker::Broker;
use client::jetstream::{ConsumerInfo, StreamInfo};
use client::reader::Scan;
use client::{STREAM, consumers};
use envelope::Subject;
use flows::links::Links;
use flows::{Kinds, RecordedEvent, Timeline};
use serde_json::json;
use uuid::Uuid;

use super::mixed::Beginnings;

/// The size of the server's blocks. It rewrites one for each deleted message.
const BLOCK_BYTES: u64 = 8 << 20;

/// The selected messages of the stream.
pub(super) struct Events {
    /// From the stream's first sequence to that of the first message that stays.
    pub(super) head: Range<u64>,
    /// The ids of the keys that resemble the value, each with whether only selected events have it.
    keys: BTreeMap<Uuid, bool>,
    messages: Vec<Selected>,
    flows: BTreeMap<Uuid, Vec<RecordedEvent>>,
    /// The wanted flows that have events which stay, each with the other flow that their headers name.
    entangled: BTreeSet<(Uuid, Uuid)>,
    pub(super) beginnings: Beginnings,
    info: StreamInfo,
}

struct Selected {
    sequence: u64,
    subject: String,
    holds_value: bool,
}

impl Events {
    pub(super) async fn find(broker: &Broker, kinds: &Kinds, search: &mut Search<'_>) -> anyhow::Result<Self> {
        let info = broker.stream_info(STREAM).await;
        let info = info.map_err(|error| error.during(format!("cannot read the stream {STREAM}")))?;
        if info.config["deny_delete"] == true {
            bail!("the stream {STREAM} has deny_delete, so no event can be erased from it");
        }
        let head = info.state.first_seq..info.state.last_seq + 1;
        let mut events = Self {
            head,
            keys: BTreeMap::new(),
            messages: Vec::new(),
            flows: BTreeMap::new(),
            entangled: BTreeSet::new(),
            beginnings: Beginnings::default(),
            info,
        };
        let mut links = Links::default();
        let mut scan = Scan::whole(broker, STREAM).await?;
        let mut read = 0;
        let mut progress = Progress::new("searching the stream", scan.total());
        while let Some(message) = scan.next().await?.filter(|_| !search.found.is_too_large()) {
            read += 1;
            progress.at(read);
            let event = RecordedEvent::read(&message).ok();
            let text = erasure::text_of(&flows::raw_message(&message));
            let flow = event.as_ref().map(|event| event.metadata.correlation_id);
            let about = event.iter().flat_map(|event| [event.metadata.id, event.metadata.occurrence()]).collect();
            let sequence = message.info().map_err(anyhow::Error::from_boxed)?.stream_sequence;
            // A flow that is new to the query is collected by the next search, from its start.
            let is_selected = search.selects(STREAM, &Record { flow, about, is_open: false, text: &text })
                && flow.is_none_or(|flow| search.request.query.flows.contains(&flow));
            if let Some(key) = event.as_ref().map(|event| &event.metadata.key).filter(|key| search.resembles(key)) {
                *events.keys.entry(erasure::key_id(key)).or_insert(true) &= is_selected;
            }
            let linked_flow = event.as_ref().map(|event| links.place(kinds, &event.metadata).flow_id);
            if !is_selected {
                let wanted = linked_flow.filter(|linked| search.request.query.flows.contains(linked));
                events.entangled.extend(wanted.zip(flow));
                events.head.end = events.head.end.min(sequence);
                continue;
            }
            let subject = message.subject.to_string();
            let holds_value = search.is_quoted_in(&text);
            events.messages.push(Selected { sequence, subject, holds_value });
            if let Some((flow, event)) = flow.zip(event) {
                events.beginnings.add(kinds, &event);
                events.flows.entry(flow).or_default().push(event.without_body());
            }
        }
        // The messages that hold the value are deleted last, so that an interrupted erasure finds its flows again.
        events.messages.sort_by_key(|message| message.holds_value);
        Ok(events)
    }

    /// The keys whose versions are erased too: they give the value away, and no event that stays continues their sequence. With
    /// them come the steps by which the flows' saga states are found.
    pub(super) fn keys(&self) -> BTreeSet<Uuid> {
        let mut ids: BTreeSet<Uuid> =
            self.keys.iter().filter(|(_, is_erased)| **is_erased).map(|(id, _)| *id).collect();
        for (flow, events) in &self.flows {
            if let Some(key) = self.beginnings.key_of(*flow) {
                ids.extend(events.iter().map(|event| erasure::step_id(event.metadata.occurrence(), key)));
            }
        }
        ids
    }

    /// The messages as the services record them. A malformed subject could hold the value, so it is left out.
    pub(super) fn for_the_record(&self) -> anyhow::Result<Messages> {
        let type_of = |subject| Subject::parse(subject).map(|it| it.event_type().to_string()).unwrap_or_default();
        let types = self.messages.iter().map(|message| (message.sequence, type_of(&message.subject))).collect();
        Ok(Messages { stream_created: self.info.created.context("the stream has no creation time")?, types })
    }

    /// The most that each server of the stream writes to its disk for the deletions.
    pub(super) fn bytes_rewritten(&self) -> u64 {
        let block = self.info.state.bytes.min(BLOCK_BYTES);
        if self.info.config["storage"] == "file" { self.messages.len() as u64 * block } else { 0 }
    }

    /// Whether a Raft log has had copies of the messages.
    pub(super) fn are_replicated(&self) -> bool {
        !self.messages.is_empty() && self.info.config["num_replicas"].as_u64() > Some(1)
    }

    /// Describes the flows that expect more events, and the consumers that may still need some of the messages.
    pub(super) async fn open(&self, broker: &Broker, kinds: &Kinds) -> anyhow::Result<Vec<String>> {
        let flows = self.flows.iter().filter_map(|(id, events)| Timeline::of(*id, events.clone(), kinds, clock::now()));
        let flows = flows.filter(|flow| flow.state.is_open());
        let mut open: Vec<String> = flows.map(|flow| format!("flow {} is {}", flow.flow_id, flow.state)).collect();
        // Services find their records by the headers, so a flow that was started without `start_flow` cannot be erased
        // alone.
        open.extend(self.entangled.iter().map(|(flow, starter)| {
            format!("flow {flow} has events under the id of flow {starter}, which stay unless that is erased too")
        }));
        for consumer in consumers::infos(broker, STREAM).await? {
            if let Some(name) = consumer.durable_name()
                && self.messages.iter().any(|message| message.may_wait_for(&consumer))
            {
                open.push(format!("{name} has not acknowledged everything up to these events"));
            }
        }
        Ok(open)
    }

    pub(super) async fn delete(&self, broker: &Broker) -> anyhow::Result<()> {
        let mut progress = Progress::new("erasing from the stream", self.messages.len() as u64);
        for (message, done) in self.messages.iter().zip(1..) {
            delete_message(broker, STREAM, message.sequence).await?;
            progress.at(done);
        }
        Ok(())
    }
}

impl Selected {
    fn may_wait_for(&self, consumer: &ConsumerInfo) -> bool {
        let filters = consumer.filters();
        consumer.settled_sequence() < self.sequence
            && (filters.is_empty() || filters.iter().any(|filter| protocol::nats::covers(filter, &self.subject)))
    }
}

/// Deletes a message, which the server also overwrites on its disk. One that is gone already is no error.
pub(super) async fn delete_message(broker: &Broker, stream: &str, sequence: u64) -> anyhow::Result<()> {
    let request = json!({ "seq": sequence });
    let Err(error) = broker.api(&format!("STREAM.MSG.DELETE.{stream}"), &request).await else { return Ok(()) };
    // A deletion has one error code for a missing message and for other failures.
    match broker.api(&format!("STREAM.MSG.GET.{stream}"), &request).await {
        Err(error) if error.is_no_message() => Ok(()),
        _ => Err(error.during(format!("cannot erase message {sequence} of {stream}"))),
    }
}
