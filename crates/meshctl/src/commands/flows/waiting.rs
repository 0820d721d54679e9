//! Asks the services what some flows wait for, and confirms in the stream that a flow which seems stalled has not moved
//! on.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use async_nats::jetstream::consumer::DeliverPolicy;
use cli_base::clock;
use client::broker::{ANSWER_WITHIN, Broker};
use client::heartbeat;
use client::reader::Scan;
use flows::links::Links;
use flows::{Heartbeat, Kinds, LastDeliveries, RecordedEvent, Stalls, Survey, Timeline, Waits};
use futures_util::future::join_all;
use sagamesh::patience;
use sagamesh_contracts::catalogue::ServiceEntry;
use uuid::Uuid;

use super::evidence;
use super::presence::{self, Presence};

/// The last heartbeat of each process, by service.
type Heartbeats = BTreeMap<String, Vec<Heartbeat>>;

/// The reading of the stream from which some timelines were derived.
#[derive(Debug)]
pub(super) struct Seen<'a> {
    kinds: &'a Kinds,
    links: &'a Links,
    /// The last stream sequence that was read.
    as_of: u64,
    /// The linked flows, each with the deliveries from which an answer to its starter could still come.
    pub(super) linked: Vec<(Uuid, LastDeliveries<'a>)>,
    /// The linked flows that have finished.
    finished: Vec<Uuid>,
}

/// Which services run. Finding that out takes seconds, so a command does it once for all its batches.
#[derive(Debug, Default)]
pub(super) struct Liveness {
    heartbeats: Option<Heartbeats>,
    /// The services without heartbeats that have been checked.
    checked: BTreeSet<String>,
    frozen: BTreeSet<String>,
}

impl<'a> Seen<'a> {
    /// `flows` must include those that the flows in question have started.
    pub(super) fn new<'f>(
        kinds: &'a Kinds,
        services: &'a [ServiceEntry],
        links: &'a Links,
        as_of: u64,
        flows: impl IntoIterator<Item = &'f Timeline>,
    ) -> Self {
        let linked = Vec::from_iter(flows.into_iter().filter(|flow| !links.starters(flow.flow_id).is_empty()));
        let finished = linked.iter().filter(|flow| flow.finished).map(|flow| flow.flow_id).collect();
        let linked = linked.iter().map(|flow| (flow.flow_id, LastDeliveries::of(flow, services))).collect();
        Self { kinds, links, as_of, linked, finished }
    }

    /// Adds linked flows that have finished, and whose events were not read.
    pub(super) fn with_finished(mut self, flows: &BTreeSet<Uuid>) -> Self {
        self.finished.extend(flows);
        self
    }

    /// The waits of each flow, in their order.
    ///
    /// # Errors
    /// When the heartbeats or the stream cannot be read. A service that does not answer shows in the waits instead.
    pub(super) async fn waits(&self, broker: &Broker, flows: &[Timeline]) -> anyhow::Result<Vec<Waits>> {
        self.waits_with(broker, flows, &mut Liveness::default()).await
    }

    /// Like [`Seen::waits`], for one of several batches.
    pub(super) async fn waits_with(
        &self,
        broker: &Broker,
        flows: &[Timeline],
        liveness: &mut Liveness,
    ) -> anyhow::Result<Vec<Waits>> {
        let any_is_open = flows.iter().any(|flow| flow.state.is_open());
        if any_is_open && liveness.heartbeats.is_none() {
            liveness.heartbeats = Some(heartbeat::heartbeats(broker).await?);
        }
        let heartbeats = liveness.heartbeats.clone().unwrap_or_default();
        let mut survey = Survey::new(self.kinds, self.links, flows, &heartbeats);
        survey.finished(self.finished.iter().copied());
        let mut silent = Vec::from_iter(survey.requests().into_keys());
        silent.retain(|it| any_is_open && !heartbeats.contains_key(it) && liveness.checked.insert(it.clone()));
        liveness.frozen.extend(frozen_among(broker, silent.into_iter()).await);
        let now = clock::now();
        evidence::ask_all_but(broker, &mut survey, patience::limit(ANSWER_WITHIN), &liveness.frozen).await;
        let stalls = Stalls::of(&survey, now);
        let moved = if stalls.flows().is_empty() { HashSet::new() } else { self.moved_since(broker).await? };
        Ok(stalls.confirm(&moved, &self.linked, &heartbeats))
    }

    /// The flows that have had an event, or have caused one in another flow, since the stream was read.
    async fn moved_since(&self, broker: &Broker) -> anyhow::Result<HashSet<Uuid>> {
        let from = DeliverPolicy::ByStartSequence { start_sequence: self.as_of + 1 };
        let mut scan = Scan::open(broker, "evt.>", from).await?;
        let mut links = self.links.clone();
        let mut moved = HashSet::new();
        while let Some(message) = scan.next().await? {
            if let Ok(event) = RecordedEvent::read(&message) {
                let placement = links.place(self.kinds, &event.metadata);
                moved.insert(placement.flow_id);
                moved.extend(placement.link.map(|link| link.started_by).or(placement.cause_flow));
            }
        }
        Ok(moved)
    }
}

async fn frozen_among(broker: &Broker, services: impl Iterator<Item = String>) -> BTreeSet<String> {
    let checks = services.map(|service| async move {
        let is_frozen = presence::of(broker, &service).await == Presence::Frozen;
        is_frozen.then_some(service)
    });
    join_all(checks).await.into_iter().flatten().collect()
}
