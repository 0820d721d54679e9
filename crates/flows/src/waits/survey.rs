//! Says what to ask the services about some flows, and sorts their replies by flow.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use envelope::{Timestamp, ids};
use protocol::explain::{ExplainReply, ExplainRequest, OpenJoin, Scheduled};
use uuid::Uuid;

use super::Waits;
use super::judge::{Case, Judge};
use crate::blocker::{BlockedDelivery, Blockers};
use crate::diagnosis::{Cause, Diagnoser, Diagnosis};
use crate::evidence::{Evidence, Unpublished};
use crate::heartbeat::Heartbeat;
use crate::kinds::Kinds;
use crate::links::Links;
use crate::questions::questions;
use crate::timeline::Timeline;

/// The most events in one request. The errors of their deliveries have to fit into one reply.
const EVENTS_MAX: usize = 200;
/// The most keys in one request. A reply lists 1,000 scheduled events, which leaves ten for each flow.
const KEYS_MAX: usize = 100;

/// Why a service has not replied.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Silence {
    /// NATS has no responder for it. It is down if it sends no heartbeat either.
    NobodyListens,
    /// Anything else, in words: a timeout, a refusal or an error. The service may be running, so its deliveries are
    /// unknown.
    Unanswered(String),
}

/// The questions about some flows, and the replies so far.
///
/// Send each service its [requests](Self::requests) in order, [add](Self::add) the replies, and take the
/// [waits](Self::waits).
#[derive(Debug)]
pub struct Survey<'a> {
    kinds: &'a Kinds,
    pub(super) links: &'a Links,
    pub(super) timelines: &'a [Timeline],
    requests: BTreeMap<String, Vec<ExplainRequest>>,
    /// By service, the number of its requests that have no reply.
    unanswered: HashMap<String, usize>,
    evidence: BTreeMap<String, Evidence>,
    blocked: Vec<BlockedDelivery>,
    /// By flow.
    scheduled: HashMap<Uuid, Vec<Scheduled>>,
    /// By flow. A row is also listed for the flow of its key.
    outbox: HashMap<Uuid, Vec<Unpublished>>,
    /// By key, the rows of services that do not name their flows.
    outbox_by_key: HashMap<String, Vec<Unpublished>>,
    /// By service, saga and key.
    joins: BTreeMap<(String, String, String), Vec<OpenJoin>>,
    /// The flows about which a service's reply was not complete, each with that service.
    incomplete: HashMap<Uuid, String>,
    finished: HashSet<Uuid>,
}

impl<'a> Survey<'a> {
    /// A survey of these flows. The heartbeats, by service, must be older than the replies.
    pub fn new(
        kinds: &'a Kinds,
        links: &'a Links,
        timelines: &'a [Timeline],
        heartbeats: &BTreeMap<String, Vec<Heartbeat>>,
    ) -> Self {
        let requests = requests(kinds, links, timelines);
        let before_asking = |service: &String| Evidence {
            unasked: Some("it has not answered".to_owned()),
            ..Evidence::of_heartbeats(heartbeats.get(service).map_or(&[], Vec::as_slice))
        };
        Self {
            kinds,
            links,
            timelines,
            unanswered: requests.iter().map(|(service, requests)| (service.clone(), requests.len())).collect(),
            evidence: requests.keys().map(|service| (service.clone(), before_asking(service))).collect(),
            requests,
            blocked: Vec::new(),
            scheduled: HashMap::new(),
            outbox: HashMap::new(),
            outbox_by_key: HashMap::new(),
            joins: BTreeMap::new(),
            incomplete: HashMap::new(),
            finished: timelines.iter().filter(|flow| flow.finished).map(|flow| flow.flow_id).collect(),
        }
    }

    /// The requests to the endpoint `explain`, by service. Each service must answer one before it gets the next, so
    /// that its outbox is read after its deliveries.
    pub fn requests(&self) -> BTreeMap<String, Vec<ExplainRequest>> {
        self.requests.clone()
    }

    /// Adds the outcome of one request. After a silence, the service need not be asked again.
    pub fn add(&mut self, service: &str, request: &ExplainRequest, reply: Result<ExplainReply, Silence>) {
        let (Some(evidence), Some(unanswered)) = (self.evidence.get_mut(service), self.unanswered.get_mut(service))
        else {
            return;
        };
        match reply {
            Ok(mut reply) => {
                *unanswered = unanswered.saturating_sub(1);
                evidence.alive = true;
                evidence.explained = *unanswered == 0;
                if evidence.explained {
                    evidence.unasked = None;
                }
                evidence.deliveries.append(&mut reply.deliveries);
                evidence.unpublished.extend(reply.unpublished.iter().cloned().map(Unpublished::from));
                self.sort_by_flow(service, request, reply);
            }
            Err(Silence::NobodyListens) => {
                evidence.unasked = evidence.alive.then(|| "nobody listens to its control requests".to_owned());
            }
            Err(Silence::Unanswered(why)) => evidence.unasked = Some(why),
        }
    }

    /// Names flows that have finished. A flow may wait for any other that it has started.
    pub fn finished(&mut self, flows: impl IntoIterator<Item = Uuid>) {
        self.finished.extend(flows);
    }

    /// The waits of each flow at `now`, in the order of the timelines.
    pub fn waits(&self, now: Timestamp) -> Vec<Waits> {
        let unasked = Evidence { unasked: Some("it was not asked".to_owned()), ..Evidence::default() };
        let diagnoser = Diagnoser::new(&self.kinds.services, &self.evidence, &unasked);
        let judge = Judge { kinds: self.kinds, diagnoser, blockers: Blockers::new(&self.blocked), now };
        let joins = JoinIndex::new(&self.joins);
        self.timelines.iter().map(|timeline| judge.waits(self.case(timeline, &joins))).collect()
    }

    /// A service knows only the flow that an event's header names, so the links place its rows.
    fn sort_by_flow(&mut self, service: &str, request: &ExplainRequest, reply: ExplainReply) {
        self.blocked.extend(reply.blocked.into_iter().map(|blocked| BlockedDelivery::new(service, blocked)));
        for event in reply.scheduled {
            let flow_id = self.links.flow_of(event.flow_id, &event.key, event.caused_by);
            self.scheduled.entry(flow_id).or_default().push(Scheduled { flow_id, ..event });
        }
        for row in reply.unpublished {
            let event = Unpublished::from(row.clone());
            let Some(header_flow) = row.flow_id else {
                self.outbox_by_key.entry(event.key.clone()).or_default().push(event);
                continue;
            };
            let publisher = self.links.flow_of(header_flow, &event.key, row.caused_by);
            for flow_id in BTreeSet::from([publisher, ids::flow(&event.key)].map(ids::first_namesake)) {
                self.outbox.entry(flow_id).or_default().push(event.clone());
            }
        }
        for join in reply.joins {
            let known = self.joins.entry((service.to_owned(), join.saga.clone(), join.key.clone())).or_default();
            // Several requests may find one state.
            match known.iter_mut().find(|it| (&it.open, it.total) == (&join.open, join.total)) {
                Some(same) => same.events.extend(join.events),
                None => known.push(join),
            }
        }
        if !reply.is_complete {
            let flows = request.keys.iter().map(|key| ids::first_namesake(ids::flow(key)));
            self.incomplete.extend(flows.map(|flow| (flow, service.to_owned())));
        }
    }

    fn case<'s>(&'s self, timeline: &'s Timeline, joins: &JoinIndex<'s>) -> Case<'s> {
        let flow_id = timeline.flow_id;
        let keys: BTreeSet<&str> = timeline.events.iter().map(|event| event.key.as_str()).collect();
        let by_key = keys.iter().filter_map(|key| self.outbox_by_key.get(*key));
        let started = self.links.started(flow_id);
        Case {
            timeline,
            scheduled: self.scheduled.get(&flow_id).cloned().unwrap_or_default(),
            outbox: self.outbox.get(&ids::first_namesake(flow_id)).into_iter().chain(by_key).flatten().collect(),
            joins: joins.of(timeline),
            started,
            unfinished: started.iter().filter(|link| !self.finished.contains(&link.flow_id)).collect(),
            gap: self.gap(timeline),
        }
    }

    fn gap(&self, timeline: &Timeline) -> Option<Diagnosis> {
        let unknown = |service: &str, missing: &str| {
            Diagnosis::new(service, Vec::new(), Cause::Unknown { missing: missing.to_owned() })
        };
        if timeline.unread.is_some() {
            let service =
                timeline.expected.first().map(|step| &step.owner).or(timeline.events.first().map(|it| &it.service));
            return Some(unknown(service?, "not all events of the flow were read"));
        }
        let service = self
            .links
            .header_flows(timeline.flow_id)
            .iter()
            .find_map(|flow| self.incomplete.get(&ids::first_namesake(*flow)))?;
        Some(unknown(service, "the service has more unsent events than it lists"))
    }
}

/// The open joins, each with its service, by the key of their state and by the events that have used it.
struct JoinIndex<'a> {
    all: Vec<(&'a str, &'a OpenJoin)>,
    by_key: HashMap<&'a str, Vec<usize>>,
    by_event: HashMap<Uuid, Vec<usize>>,
}

impl<'a> JoinIndex<'a> {
    fn new(joins: &'a BTreeMap<(String, String, String), Vec<OpenJoin>>) -> Self {
        let mut index = Self { all: Vec::new(), by_key: HashMap::new(), by_event: HashMap::new() };
        for ((service, ..), of_state) in joins {
            for join in of_state {
                let at = index.all.len();
                index.all.push((service, join));
                index.by_key.entry(&join.key).or_default().push(at);
                join.events.iter().for_each(|event| index.by_event.entry(*event).or_default().push(at));
            }
        }
        index
    }

    fn of(&self, timeline: &Timeline) -> Vec<(&'a str, &'a OpenJoin)> {
        let mut found: BTreeSet<usize> = BTreeSet::new();
        for event in &timeline.events {
            found.extend(self.by_key.get(event.key.as_str()).into_iter().flatten());
            found.extend(self.by_event.get(&event.occurrence_id).into_iter().flatten());
        }
        found.into_iter().map(|at| self.all[at]).collect()
    }
}

/// The questions about the open flows, and about the scheduled events of all.
fn requests(kinds: &Kinds, links: &Links, timelines: &[Timeline]) -> BTreeMap<String, Vec<ExplainRequest>> {
    let mut asked = questions(timelines, &kinds.services);
    for entry in &kinds.services {
        for timeline in timelines.iter().filter(|timeline| timeline.may_have_scheduled(entry)) {
            let (_, keys) = asked.entry(entry.service.clone()).or_default();
            keys.extend(links.header_flows(timeline.flow_id).iter().map(Uuid::to_string));
        }
    }
    asked.into_iter().map(|(service, (events, keys))| (service, in_chunks(&events, keys))).collect()
}

/// Splits a question, with no key before the last event.
fn in_chunks(events: &[Uuid], mut keys: Vec<String>) -> Vec<ExplainRequest> {
    // A key stands for its flow, whose scheduled events would otherwise be listed twice.
    let mut flows = HashSet::new();
    keys.retain(|key| flows.insert(ids::first_namesake(ids::flow(key))));
    let of_events = |events: &[Uuid]| ExplainRequest { events: events.to_vec(), keys: Vec::new() };
    let mut requests: Vec<ExplainRequest> = events.chunks(EVENTS_MAX).map(of_events).collect();
    for keys in keys.chunks(KEYS_MAX) {
        match requests.last_mut().filter(|last| last.keys.is_empty()) {
            Some(last) => last.keys = keys.to_vec(),
            None => requests.push(ExplainRequest { events: Vec::new(), keys: keys.to_vec() }),
        }
    }
    requests
}
