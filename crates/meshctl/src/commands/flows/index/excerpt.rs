//! Gathers from the index the events that a reader of the whole stream would have for some flows.

use std::collections::{BTreeMap, BTreeSet};

use capture::StoredEvent;
use cli_base::clock;
use envelope::json::Json;
use envelope::{Timestamp, ids};
use flows::index::Query;
use flows::links::{Links, Placement};
use flows::sorted::Sorted;
use flows::{Kinds, RecordedEvent, Timeline};
use uuid::Uuid;

use super::{Index, flows_named_by};
use crate::commands::flows::batch::Batch;
use crate::commands::flows::exact::Bodies;
use crate::commands::flows::name::FlowName;
use crate::commands::flows::reading::Reading;

/// The events of some flows, and of the flows that are linked with them.
#[derive(Debug, Default)]
struct Excerpt {
    /// By stream sequence, with their placements applied.
    events: BTreeMap<u64, (RecordedEvent, Placement)>,
    /// The flow for which the bodies are kept.
    shown: Option<Uuid>,
    bodies: Bodies,
    links: Links,
    /// The linked flows that have finished, and whose events are not here.
    finished: BTreeSet<Uuid>,
}

impl Excerpt {
    fn add(&mut self, stored: &StoredEvent, placement: Placement) {
        let mut metadata = stored.metadata().clone();
        placement.apply(&mut metadata);
        let body = &stored.raw().body;
        let mut event = RecordedEvent::from_parts(stored.sequence(), stored.stored_at(), metadata, body);
        if self.shown.is_some_and(|flow_id| Reading::concerns(flow_id, &event, &placement)) {
            self.bodies.insert(event.stream_sequence, Json::parse(body).unwrap_or_default());
        } else {
            event = event.without_body();
        }
        self.events.insert(event.stream_sequence, (event, placement));
    }

    fn batch(&self, kinds: &Kinds, wanted: &[Uuid], now: Timestamp) -> Batch {
        let mut sorted = Sorted { links: self.links.clone(), ..Sorted::default() };
        for (event, placement) in self.events.values() {
            sorted.add_placed(event.clone(), placement.clone());
        }
        for (flow_id, events) in &mut sorted.flows {
            events.extend(stand_ins(&self.links, *flow_id, now));
        }
        let batch = Batch::new(sorted, kinds, now);
        let (flows, linked) = batch.flows.into_iter().partition(|flow| wanted.contains(&flow.flow_id));
        Batch { flows, linked, finished: self.finished.clone(), links: batch.links }
    }
}

fn stand_ins(links: &Links, flow_id: Uuid, now: Timestamp) -> impl Iterator<Item = RecordedEvent> {
    links.started(flow_id).iter().filter_map(move |link| link.stand_in(now))
}

impl Index<'_> {
    /// The timelines of these flows at `now`.
    pub(in crate::commands::flows) async fn batch(
        &self,
        kinds: &Kinds,
        flows: &[Uuid],
        now: Timestamp,
    ) -> anyhow::Result<Batch> {
        let mut excerpt = self.excerpt(kinds, flows, None).await?;
        let batch = excerpt.batch(kinds, flows, now);
        // An anomaly may be a gap that other flows' events fill. That is rare, so those are not read beforehand.
        let anomalous = Vec::from_iter(batch.flows.iter().filter(|it| !it.anomalies.is_empty()).map(Timeline::name));
        for key in &anomalous {
            self.add_about_key(&mut excerpt, key).await?;
        }
        Ok(if anomalous.is_empty() { batch } else { excerpt.batch(kinds, flows, now) })
    }

    /// One flow with its bodies and its surroundings.
    pub(in crate::commands::flows) async fn reading(&self, kinds: &Kinds, name: &FlowName) -> anyhow::Result<Reading> {
        let flow_id = name.id();
        let mut excerpt = self.excerpt(kinds, &[flow_id], Some(flow_id)).await?;
        let key = excerpt.events.values().map(|(it, _)| &it.metadata.key).find(|key| ids::is_flow_of(flow_id, key));
        let key = key.cloned().unwrap_or_else(|| name.key());
        self.add_about_key(&mut excerpt, &key).await?;

        let Excerpt { events, mut bodies, links, finished, .. } = excerpt;
        let flows = BTreeSet::from_iter(events.values().map(|(_, placement)| placement.flow_id));
        let keys = self.keys(&Vec::from_iter(flows)).await?;
        let mut reading =
            Reading { links, finished, keys, as_of: self.as_of(), has_causes: true, ..Reading::new(flow_id) };
        for (sequence, (event, placement)) in events {
            reading.add_placed(event, &placement, || bodies.remove(&sequence).unwrap_or_default());
        }
        let now = clock::now();
        reading.events.extend(stand_ins(&reading.links, flow_id, now));
        for (started, events) in &mut reading.started {
            events.extend(stand_ins(&reading.links, *started, now));
        }
        Ok(reading)
    }

    async fn excerpt(&self, kinds: &Kinds, flows: &[Uuid], shown: Option<Uuid>) -> anyhow::Result<Excerpt> {
        let mut excerpt = Excerpt { shown, ..Excerpt::default() };
        let relations = self.relations(flows).await?;
        relations.restore(&mut excerpt.links);
        excerpt.finished.extend(relations.finished);
        let started = flows.iter().flat_map(|flow_id| excerpt.links.started(*flow_id)).map(|link| link.flow_id);
        let started = Vec::from_iter(started);
        // A started flow may end by starting another.
        self.relations(&started).await?.restore(&mut excerpt.links);

        let mut related = BTreeSet::from_iter(flows.iter().copied().chain(started));
        related.extend(flows.iter().flat_map(|flow_id| excerpt.links.starters(*flow_id)).map(|link| link.started_by));
        let all = Vec::from_iter(related.iter().copied());
        self.events(&all, |event, placement| {
            excerpt.finished.remove(&placement.flow_id);
            excerpt.add(event, placement);
            Ok(())
        })
        .await?;

        related.extend(relations.links.iter().map(|link| link.header_flow));
        self.add_tail(&mut excerpt, kinds, related).await?;
        Ok(excerpt)
    }

    /// Places and adds the events of the tail that may concern these flows.
    async fn add_tail(&self, excerpt: &mut Excerpt, kinds: &Kinds, mut related: BTreeSet<Uuid>) -> anyhow::Result<()> {
        // An event's place depends on the earlier links and events under its header, which may name any flow.
        let mut headers = BTreeSet::new();
        for event in self.tail.iter().map(StoredEvent::metadata) {
            if flows_named_by(event).any(|flow_id| related.contains(&flow_id)) {
                headers.insert(event.started_by().unwrap_or(event.correlation_id));
            }
        }
        related.extend(&headers);
        self.relations(&Vec::from_iter(headers)).await?.restore(&mut excerpt.links);
        for event in &self.tail {
            if flows_named_by(event.metadata()).any(|flow_id| related.contains(&flow_id)) {
                let placement = excerpt.links.place(kinds, event.metadata());
                related.extend(placement.link.iter().flat_map(|link| [link.flow_id, link.header_flow]));
                excerpt.add(event, placement);
            }
        }
        Ok(())
    }

    async fn add_about_key(&self, excerpt: &mut Excerpt, key: &str) -> anyhow::Result<()> {
        let query = |cursor| Query::AboutKey(key.to_owned(), cursor);
        self.pages(query, |event, placement| {
            excerpt.add(event, placement);
            Ok(())
        })
        .await
    }
}
