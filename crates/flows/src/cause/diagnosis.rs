//! Turns the services' evidence into a cause for each open part of a flow.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt;

use contracts::catalogue::ServiceEntry;
use control::explain::{Blocker, Delivered};
use serde::Serialize;
use uuid::Uuid;

use super::lane::retry_ahead;
use super::{Cause, Why};
use crate::event::display_name;
use crate::evidence::{Evidence, Unpublished};
use crate::inquiry::{Candidate, Inquiry, Leads};
use crate::parts::{OpenPart, Tally};
use crate::timeline::Timeline;

/// Why a step is open, and for which of its parts.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Diagnosis {
    /// The cause, as found for the first of the parts. That of the others has the same [signature](Cause::signature).
    #[serde(flatten)]
    pub why: Why,
    /// How far the step has come, if it has parts.
    #[serde(flatten)]
    pub tally: Option<Tally>,
    /// The open parts that have this cause.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub parts: Vec<OpenPart>,
    /// The delivery that blocks the key. That of a parked delivery is set by [`Blockers::name`](crate::Blockers::name).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocker: Option<Blocker>,
}

/// The evidence of all services, indexed once for any number of flows.
#[derive(Debug)]
pub struct Diagnoser<'a> {
    services: &'a [ServiceEntry],
    evidence: BTreeMap<&'a str, &'a Evidence>,
    otherwise: &'a Evidence,
    /// By service, subscriber and event.
    deliveries: HashMap<(&'a str, &'a str, Uuid), &'a Delivered>,
    /// By service and key.
    unpublished: HashMap<(&'a str, &'a str), Vec<&'a Unpublished>>,
}

/// The greatest obstacle of each sort among some [`Leads`].
struct Obstacles<'a> {
    direct: Option<Cause>,
    unpublished: Option<Cause>,
    indirect: Option<(&'a str, Cause)>,
}

/// A diagnosis, before those that only follow from another are dropped.
struct Finding<'a> {
    inquiry: &'a Inquiry<'a>,
    diagnosis: Diagnosis,
    /// Whether the cause is a delivery that would only lead to the one that answers.
    is_indirect: bool,
    /// Whether anything has happened that the step's owner could react to.
    is_reached: bool,
}

impl<'a> Diagnoser<'a> {
    /// `otherwise` stands in for the evidence of a service that was not asked.
    pub fn new(
        services: &'a [ServiceEntry],
        evidence: impl IntoIterator<Item = (&'a String, &'a Evidence)>,
        otherwise: &'a Evidence,
    ) -> Self {
        let evidence: BTreeMap<_, _> = evidence.into_iter().map(|(service, it)| (service.as_str(), it)).collect();
        let (mut deliveries, mut unpublished) = (HashMap::new(), HashMap::<_, Vec<_>>::new());
        for (&service, &reported) in &evidence {
            deliveries.extend(reported.deliveries.iter().map(|it| ((service, &*it.subscriber, it.event_id), it)));
            reported.unpublished.iter().for_each(|row| unpublished.entry((service, &*row.key)).or_default().push(row));
        }
        Self { services, evidence, otherwise, deliveries, unpublished }
    }

    /// Why the open steps of a flow are open. A step that waits for another open step of the flow is left out.
    pub fn diagnose(&self, timeline: &Timeline) -> Vec<Diagnosis> {
        let inquiries = Inquiry::all(timeline, self.services);
        let by_step: Vec<Vec<Finding<'_>>> = inquiries.iter().map(|inquiry| self.findings(inquiry)).collect();
        let is_held_up = |findings: &Vec<Finding<'_>>| findings.iter().any(|it| it.diagnosis.why.cause.is_obstacle());
        let steps: Vec<(&Inquiry<'_>, bool)> = inquiries.iter().zip(by_step.iter().map(is_held_up)).collect();
        let mut found: Vec<Finding<'_>> = by_step.into_iter().flatten().filter(|it| !it.waits_for(&steps)).collect();
        // The step that spans the whole flow is open as long as any other is, so it is reported only when no other is reached.
        if found.iter().any(|finding| finding.is_reached) {
            found.retain(|finding| finding.is_reached);
        }
        // Of several steps with one cause, the one that says most about it is kept.
        found.sort_by_key(|it| (it.is_indirect, it.diagnosis.tally.is_none_or(|tally| tally.answered == 0)));
        let (mut causes, mut signatures) = (HashSet::new(), HashSet::new());
        found.retain(|Finding { diagnosis: Diagnosis { why, .. }, is_indirect, .. }| {
            let is_new_sort = signatures.insert((why.service.clone(), why.cause.signature()));
            causes.insert((why.service.clone(), why.cause.to_string())) && (is_new_sort || !is_indirect)
        });
        let named = |it: Diagnosis| Diagnosis { blocker: self.retry_ahead(timeline, &it.why), ..it };
        found.into_iter().map(|finding| named(finding.diagnosis)).collect()
    }

    fn retry_ahead(&self, timeline: &Timeline, Why { service, cause, .. }: &Why) -> Option<Blocker> {
        let Cause::NotReached { subscriber, .. } = cause else { return None };
        let entry = self.services.iter().find(|entry| entry.service == *service)?;
        retry_ahead(timeline, entry, subscriber, self.of(service))
    }

    /// The causes of one step's open parts, the greatest obstacle first.
    fn findings<'i>(&self, inquiry: &'i Inquiry<'i>) -> Vec<Finding<'i>> {
        let (common, tally) = (self.obstacles(inquiry, &inquiry.common), inquiry.parts.as_ref().map(|it| it.tally));
        let (mut found, mut places) = (Vec::<Finding<'i>>::new(), HashMap::new());
        for (at, leads) in inquiry.open.iter().enumerate() {
            let own = self.obstacles(inquiry, leads);
            let direct = self.decide(inquiry, &own, &common);
            let indirect = own.indirect.or_else(|| common.indirect.clone()).filter(|_| !direct.is_obstacle());
            let is_indirect = indirect.is_some();
            let is_reached = is_indirect
                || own.direct.is_some()
                || common.direct.is_some()
                || tally.is_some_and(|tally| tally.answered > 0);
            let (service, cause) = indirect.unwrap_or((&inquiry.step.owner, direct));
            let place = *places.entry((service, cause.signature())).or_insert(found.len());
            if place == found.len() {
                let why = Why { service: service.to_owned(), expect: inquiry.step.expect.clone(), cause };
                let diagnosis = Diagnosis { why, tally, parts: Vec::new(), blocker: None };
                found.push(Finding { inquiry, diagnosis, is_indirect, is_reached });
            }
            found[place].diagnosis.parts.extend(inquiry.parts.as_ref().map(|parts| parts.open[at].clone()));
        }
        found.sort_by_key(|finding| finding.diagnosis.why.cause.rank());
        found
    }

    /// The cause within the service that owes the step.
    fn decide(&self, inquiry: &Inquiry<'_>, own: &Obstacles<'_>, common: &Obstacles<'_>) -> Cause {
        let (step, evidence) = (inquiry.step, self.of(&inquiry.step.owner));
        if !evidence.alive && evidence.unasked.is_none() {
            return Cause::SubscriberDown;
        }
        // What is known of a part itself counts before what may be about another.
        let has_parts = inquiry.parts.is_some();
        let is_decisive = |cause: &Cause| has_parts && cause.is_certain();
        if let Some(cause) = own.direct.clone().filter(is_decisive) {
            return cause;
        }
        let shared = common.direct.iter().filter(|cause| !has_parts || own.direct.is_none() || cause.is_obstacle());
        let Some(cause) = own.direct.iter().chain(shared).min_by_key(|cause| cause.rank()) else {
            let actions = self.services.iter().filter(|it| it.service == step.owner).flat_map(|it| &it.actions);
            let able = actions.filter(|action| action.emits.iter().any(|event| step.expect.contains(event)));
            return Cause::NoSubscriber { actions: able.map(|action| action.name.clone()).collect() };
        };
        match (own.unpublished.as_ref().or(common.unpublished.as_ref()), &evidence.unasked) {
            (Some(unpublished), _) => unpublished.clone(),
            _ if evidence.explained || cause.is_certain() => cause.clone(),
            (_, Some(why)) => {
                Cause::Unknown { missing: format!("the service could not be asked about its deliveries: {why}") }
            }
            (_, None) => Cause::Unknown { missing: "the service does not report on its deliveries".to_owned() },
        }
    }

    fn obstacles<'i>(&self, inquiry: &Inquiry<'_>, leads: &Leads<'i>) -> Obstacles<'i> {
        let step = inquiry.step;
        let indirect = leads.indirect.iter().map(|candidate| (candidate.service, self.delivery(candidate)));
        let rows = leads.keys.iter().filter_map(|key| self.unpublished.get(&(step.owner.as_str(), *key)));
        let settles = |row: &&&Unpublished| {
            let event = row.event_type.rsplit_once(".v").map_or(&*row.event_type, |(event, _major)| event);
            step.expect.iter().any(|expected| expected == event)
        };
        Obstacles {
            direct: leads.direct.iter().map(|candidate| self.delivery(candidate)).min_by_key(Cause::rank),
            unpublished: rows.flatten().find(settles).map(|row| Cause::NotPublished {
                event_type: row.event_type.clone(),
                waiting_seconds: row.waiting_seconds,
                error: row.error.clone(),
                given_up: row.dead,
            }),
            indirect: indirect.filter(|(_, cause)| cause.is_certain()).min_by_key(|(_, cause)| cause.rank()),
        }
    }

    fn delivery(&self, &Candidate { service, subscriber, event }: &Candidate<'_>) -> Cause {
        let known = self.deliveries.get(&(service, subscriber, event.occurrence_id)).copied();
        super::delivery(subscriber, event, known, self.of(service))
    }

    fn of(&self, service: &str) -> &Evidence {
        self.evidence.get(service).copied().unwrap_or(self.otherwise)
    }
}

impl Finding<'_> {
    /// Whether it is a join that has published nothing because another step is open. `steps` says which are held up.
    fn waits_for(&self, steps: &[(&Inquiry<'_>, bool)]) -> bool {
        let Diagnosis { why, tally, .. } = &self.diagnosis;
        let precedes = |(other, is_held_up): &(&Inquiry<'_>, bool)| {
            other.step != self.inquiry.step
                && self.inquiry.follows(other)
                && (*is_held_up || !other.follows(self.inquiry))
        };
        matches!(why.cause, Cause::NothingEmitted { .. })
            && tally.is_none_or(|tally| tally.answered == 0)
            && steps.iter().any(precedes)
    }
}

impl fmt::Display for Diagnosis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Why { service, expect, cause } = &self.why;
        let owed: Vec<String> = expect.iter().map(|event| display_name(event)).collect();
        write!(f, "{} of {service}", owed.join(" or "))?;
        self.tally.iter().try_for_each(|tally| write!(f, " for {} ({tally})", OpenPart::names(&self.parts)))?;
        write!(f, ": {}", cause.text_behind(service, self.blocker.as_ref()))
    }
}
