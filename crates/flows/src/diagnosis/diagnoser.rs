//! Looks up a flow's deliveries and outbox rows in the services' evidence.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use protocol::explain::{Blocker, Delivered};
use sagamesh_contracts::Roles;
use sagamesh_contracts::catalogue::ServiceEntry;
use uuid::Uuid;

use super::Cause;
use super::findings::{Diagnosis, Finding, diagnoses};
use super::lane::retry_ahead;
use crate::event::service_of;
use crate::evidence::{Evidence, Unpublished};
use crate::graph::Graph;
use crate::inquiry::{Delivery, Inquiry};
use crate::progress::Expected;
use crate::timeline::Timeline;

/// The evidence of all services, indexed once for any number of flows.
#[derive(Debug)]
pub struct Diagnoser<'a> {
    services: &'a [ServiceEntry],
    graph: Graph,
    evidence: BTreeMap<&'a str, &'a Evidence>,
    otherwise: &'a Evidence,
    /// By service, subscriber and event.
    deliveries: HashMap<(&'a str, &'a str, Uuid), &'a Delivered>,
    /// By key.
    unpublished: HashMap<&'a str, Vec<&'a Unpublished>>,
}

/// A delivery and its state.
pub(crate) struct Examined<'a> {
    pub(crate) delivery: Delivery<'a>,
    pub(crate) cause: Cause,
    is_settled: bool,
}

impl<'a> Diagnoser<'a> {
    /// `otherwise` stands in for the evidence of a service that was not asked.
    pub fn new(
        services: &'a [ServiceEntry],
        evidence: impl IntoIterator<Item = (&'a String, &'a Evidence)>,
        otherwise: &'a Evidence,
    ) -> Self {
        let evidence: BTreeMap<_, _> = evidence.into_iter().map(|(service, it)| (service.as_str(), it)).collect();
        let mut deliveries = HashMap::new();
        let mut unpublished = HashMap::<_, Vec<_>>::new();
        for (&service, &reported) in &evidence {
            deliveries.extend(reported.deliveries.iter().map(|it| ((service, &*it.subscriber, it.event_id), it)));
            for row in reported.unpublished.iter().filter(|row| service_of(&row.event_type) == service) {
                unpublished.entry(&*row.key).or_default().push(row);
            }
        }
        Self { services, graph: Graph::of_services(services), evidence, otherwise, deliveries, unpublished }
    }

    /// The deliveries and outbox rows that an open flow waits for. If there are none and a step is open, it names the
    /// handler that has published nothing. A [`Survey`](crate::Survey) also knows the waits that are no trouble, and
    /// tells them from this.
    pub fn diagnose(&self, timeline: &Timeline) -> Vec<Diagnosis> {
        if !timeline.state.is_open() {
            return Vec::new();
        }
        let keys: BTreeSet<&str> = timeline.events.iter().map(|event| event.key.as_str()).collect();
        let outbox = Vec::from_iter(keys.into_iter().filter_map(|key| self.unpublished.get(key)).flatten().copied());
        let (pending, silent) = self.examine(timeline);
        let obstacles = self.obstacles(timeline, &pending, &outbox);
        if obstacles.is_empty() && !timeline.expected.is_empty() { self.idle(timeline, &silent) } else { obstacles }
    }

    /// The deliveries that are not known to be settled, and those that are settled and have published nothing. The
    /// second are ordered by how likely each is the place where the flow has stopped.
    pub(crate) fn examine<'t>(&'t self, timeline: &'t Timeline) -> (Vec<Examined<'t>>, Vec<Examined<'t>>) {
        let deliveries = Delivery::without_outcome(timeline, self.services);
        let (mut silent, pending): (Vec<_>, Vec<_>) =
            deliveries.into_iter().map(|delivery| self.look_up(delivery)).partition(|it| it.is_settled);
        silent.retain(|it| !it.delivery.reaction.emits.is_empty());
        let needed = self.needed(timeline, &silent);
        // After an end, only what is still owed matters.
        if !timeline.ended_with.is_empty() && !timeline.expected.is_empty() {
            silent.retain(|it| needed.contains(it.delivery.reaction.emits.as_slice()));
        }
        self.order(timeline, &mut silent, &needed);
        (pending, silent)
    }

    /// The settled deliveries of the events that have caused no other, latest first. Where the declarations point to
    /// no handler, the flow has stopped in one of these.
    pub(crate) fn at_dead_ends<'t>(&'t self, timeline: &'t Timeline) -> Vec<Examined<'t>> {
        let causes: BTreeSet<Uuid> = timeline.events.iter().filter_map(|event| event.caused_by).collect();
        let mut deliveries = Delivery::without_outcome(timeline, self.services);
        deliveries.retain(|it| !it.ids().any(|id| causes.contains(&id)));
        deliveries.retain(|it| !it.reaction.emits.is_empty() || self.has_event_without_publisher(it.service));
        deliveries.sort_by_key(|it| (Reverse(it.at), it.reaction.emits.is_empty()));
        deliveries.into_iter().map(|delivery| self.look_up(delivery)).filter(|it| it.is_settled).collect()
    }

    /// Whether no handler declares one of a service's events, so that a handler which declares none may owe it.
    fn has_event_without_publisher(&self, service: &str) -> bool {
        self.services.iter().filter(|entry| entry.service == service).any(|entry| {
            let of_subscribers = entry.reactions.iter().flat_map(|reaction| &reaction.emits);
            let of_requests = entry.actions.iter().flat_map(|action| &action.emits);
            let declared: BTreeSet<&String> = of_subscribers.chain(of_requests).collect();
            entry.events.iter().any(|event| !declared.contains(&event.event_type.qualified_name()))
        })
    }

    /// The events that these handlers may publish, for those that can lead to an open step's answer without another
    /// end.
    fn needed<'t>(&self, timeline: &Timeline, silent: &[Examined<'t>]) -> BTreeSet<&'t [String]> {
        let has_ended_with = |event: &str| timeline.ended_with.iter().any(|end| end == event);
        let is_needed = |event: &String| {
            let reach = self.graph.reach(event, has_ended_with);
            timeline.expected.iter().flat_map(|step| &step.expect).any(|expected| reach.contains(expected.as_str()))
        };
        let mut needed: BTreeSet<&[String]> = silent.iter().map(|it| it.delivery.reaction.emits.as_slice()).collect();
        needed.retain(|emits| emits.iter().any(is_needed));
        needed
    }

    fn look_up<'t>(&self, delivery: Delivery<'t>) -> Examined<'t> {
        let Delivery { service, reaction, event, .. } = delivery;
        let evidence = self.of(service);
        let known = self.deliveries.get(&(service, reaction.subscriber.as_str(), event.occurrence_id)).copied();
        let cause = super::delivery(&reaction.subscriber, event, known, evidence);
        if let Some(doubt) = self.doubt(service).filter(|_| !cause.is_certain()) {
            return Examined { delivery, cause: doubt, is_settled: false };
        }
        let is_settled = match known {
            Some(known) => ["handled", "no_effect", "discarded"].contains(&known.state.as_str()),
            // Without a record, the cause is unknown only if the subscriber's watermark has passed the event.
            None => matches!(cause, Cause::Unknown { .. }),
        };
        Examined { delivery, cause, is_settled }
    }

    /// Why nothing follows from a record that a service lacks. `None` if it has answered every question.
    pub(crate) fn doubt(&self, service: &str) -> Option<Cause> {
        let evidence = self.of(service);
        let missing = match &evidence.unasked {
            None if !evidence.alive => return Some(Cause::SubscriberDown),
            _ if evidence.explained => return None,
            Some(why) => format!("the service could not be asked about its deliveries: {why}"),
            None => "the service does not report on its deliveries".to_owned(),
        };
        Some(Cause::Unknown { missing })
    }

    /// Puts last the handlers whose silence has an explanation: their event has come from another delivery, no open
    /// step needs it, or it may be waiting for another of these handlers, as a join does.
    fn order(&self, timeline: &Timeline, silent: &mut [Examined<'_>], needed: &BTreeSet<&[String]>) {
        let positions = timeline.events.iter().enumerate();
        let last: HashMap<_, _> = positions.map(|(at, event)| ((event.qualified_name(), &event.key), at)).collect();
        let is_answered = |Delivery { reaction, event, at, .. }: &Delivery<'_>| {
            reaction.emits.iter().any(|name| last.get(&(name.as_str(), &event.key)).is_some_and(|last| last > at))
        };
        let unanswered = silent.iter().filter(|it| !is_answered(&it.delivery));
        let unanswered: BTreeSet<&[String]> = unanswered.map(|it| it.delivery.reaction.emits.as_slice()).collect();
        silent.sort_by_cached_key(|Examined { delivery, cause, .. }| {
            let emits = &delivery.reaction.emits;
            let is_needed = needed.contains(emits.as_slice());
            let follows = |other: &&[String]| self.graph.connects(other, emits) && !self.graph.connects(emits, other);
            (!is_needed, is_answered(delivery), unanswered.iter().any(follows), cause.rank(), Reverse(delivery.at))
        });
    }

    /// The diagnoses of these deliveries and outbox rows.
    pub(crate) fn obstacles(
        &self,
        timeline: &Timeline,
        pending: &[Examined<'_>],
        outbox: &[&Unpublished],
    ) -> Vec<Diagnosis> {
        if pending.is_empty() && outbox.is_empty() {
            return Vec::new();
        }
        let inquiry = Inquiry::new(timeline);
        let deliveries = pending.iter().map(|examined| examined.finding(&inquiry));
        let findings = deliveries.chain(outbox.iter().map(|row| unpublished(row, &inquiry))).collect();
        let mut found = diagnoses(timeline.flow_id, &inquiry, findings);
        for diagnosis in &mut found {
            diagnosis.blocker = self.retry_ahead(timeline, diagnosis);
        }
        found
    }

    /// The diagnosis of the first of these silent handlers. Without any, each open step lacks a subscriber.
    pub(crate) fn idle(&self, timeline: &Timeline, silent: &[Examined<'_>]) -> Vec<Diagnosis> {
        let Some(first) = silent.first() else {
            return timeline.expected.iter().map(|step| self.without_subscriber(step)).collect();
        };
        let inquiry = Inquiry::new(timeline);
        let alike = silent.iter().filter(|it| it.delivery.service == first.delivery.service && it.cause == first.cause);
        let mut found = diagnoses(timeline.flow_id, &inquiry, alike.map(|it| it.finding(&inquiry)).collect());
        found.truncate(1);
        found
    }

    fn without_subscriber(&self, step: &Expected) -> Diagnosis {
        let actions = self.services.iter().filter(|it| it.service == step.owner).flat_map(|it| &it.actions);
        let able = actions.filter(|action| action.emits.iter().any(|event| step.expect.contains(event)));
        let actions = able.map(|action| action.name.clone()).filter(|name| name != Roles::OPERATOR).collect();
        Diagnosis::new(&step.owner, step.expect.clone(), Cause::NoSubscriber { actions })
    }

    fn retry_ahead(&self, timeline: &Timeline, Diagnosis { service, cause, .. }: &Diagnosis) -> Option<Blocker> {
        let Cause::NotReached { subscriber, .. } = cause else { return None };
        let entry = self.services.iter().find(|entry| entry.service == *service)?;
        retry_ahead(timeline, entry, subscriber, self.of(service))
    }

    fn of(&self, service: &str) -> &Evidence {
        self.evidence.get(service).copied().unwrap_or(self.otherwise)
    }
}

impl<'a> Examined<'a> {
    fn finding(&self, inquiry: &Inquiry<'_>) -> Finding<'a> {
        let Delivery { service, reaction, event, .. } = self.delivery;
        let place = inquiry.place_of(&self.delivery);
        Finding { service, expect: reaction.emits.clone(), cause: self.cause.clone(), key: &event.key, place }
    }
}

fn unpublished<'a>(row: &'a Unpublished, inquiry: &Inquiry<'_>) -> Finding<'a> {
    let event = row.event_type.rsplit_once(".v").map_or(&*row.event_type, |(event, _major)| event);
    let cause = Cause::NotPublished {
        event_type: row.event_type.clone(),
        waiting_seconds: row.waiting_seconds,
        error: row.error.clone(),
        given_up: row.dead,
    };
    let place = inquiry.place_of_event(event, &row.key);
    Finding { service: service_of(event), expect: vec![event.to_owned()], cause, key: &row.key, place }
}
