//! Finds the deliveries and keys on which each open part of a flow depends.

use std::collections::{BTreeSet, HashMap};

use contracts::catalogue::{Reaction, ServiceEntry};

use crate::event::service_of;
use crate::lineage::Lineage;
use crate::matching::Scope;
use crate::parts::Parts;
use crate::progress::Expected;
use crate::timeline::{Timeline, TimelineEvent};

/// The leads of one open step.
pub(crate) struct Inquiry<'a> {
    pub(crate) step: &'a Expected,
    pub(crate) parts: Option<Parts>,
    /// One for each open part, in their order; at least one.
    pub(crate) open: Vec<Leads<'a>>,
    /// Those that concern every part.
    pub(crate) common: Leads<'a>,
    /// The events from which subscribers lead to the step's answer.
    upstream: BTreeSet<&'a str>,
}

/// Where an answer may be held up.
#[derive(Default)]
pub(crate) struct Leads<'a> {
    /// Deliveries to the owner's subscribers that may publish it.
    pub(crate) direct: Vec<Candidate<'a>>,
    /// Deliveries, in any service, that may lead to one of those.
    pub(crate) indirect: Vec<Candidate<'a>>,
    /// The keys under which it may be in the owner's outbox.
    pub(crate) keys: BTreeSet<&'a str>,
}

/// The delivery of an event to a subscriber.
pub(crate) struct Candidate<'a> {
    pub(crate) service: &'a str,
    pub(crate) subscriber: &'a str,
    pub(crate) event: &'a TimelineEvent,
}

impl<'a> Inquiry<'a> {
    /// One for each open step.
    pub(crate) fn all(timeline: &'a Timeline, services: &'a [ServiceEntry]) -> Vec<Self> {
        let lineage = Lineage::new(timeline.flow_id, &timeline.facts);
        timeline.expected.iter().map(|step| Self::new(step, timeline, &lineage, services)).collect()
    }

    fn new(step: &'a Expected, timeline: &'a Timeline, lineage: &Lineage<'_>, services: &'a [ServiceEntry]) -> Self {
        let matching = step.matching(lineage, &timeline.ended_with);
        let places: HashMap<usize, usize> = matching.open().enumerate().map(|(at, (number, _))| (number, at)).collect();
        let mut open: Vec<Leads<'a>> = (0..places.len().max(1)).map(|_| Leads::default()).collect();
        let (mut common, direct, upstream) = (Leads::default(), direct(step, services), upstream(step, services));
        for (event, scope) in timeline.facts.iter().zip(matching.scopes()) {
            let leads = match scope {
                Scope::All => &mut common,
                Scope::Part(number) if places.contains_key(&number) => &mut open[places[&number]],
                Scope::Part(_) | Scope::None => continue,
            };
            let name = event.qualified_name();
            let candidate = |&(service, reaction): &(&'a str, &'a Reaction)| {
                (reaction.on == name).then_some(Candidate { service, subscriber: &reaction.subscriber, event })
            };
            leads.direct.extend(direct.iter().filter_map(candidate));
            leads.indirect.extend(upstream.iter().filter_map(candidate));
            leads.keys.insert(&event.key);
        }
        let upstream = upstream.iter().map(|(_, reaction)| reaction.on.as_str()).collect();
        Self { step, parts: Parts::of(step, &matching), open, common, upstream }
    }

    /// Whether the answer to another step can lead to the answer to this one.
    pub(crate) fn follows(&self, other: &Self) -> bool {
        owed(other.step).any(|event| self.upstream.contains(event))
    }
}

/// The expected events that the step's owner publishes.
fn owed(step: &Expected) -> impl Iterator<Item = &str> {
    step.expect.iter().map(String::as_str).filter(|event| service_of(event) == step.owner)
}

fn reactions(services: &[ServiceEntry]) -> impl Iterator<Item = (&str, &Reaction)> {
    services.iter().flat_map(|entry| entry.reactions.iter().map(|reaction| (entry.service.as_str(), reaction)))
}

/// The owner's subscribers that may take the step.
fn direct<'a>(step: &Expected, services: &'a [ServiceEntry]) -> Vec<(&'a str, &'a Reaction)> {
    let owned = || reactions(services).filter(|(service, _)| *service == step.owner);
    let declared = Vec::from_iter(owned().filter(|(_, it)| it.emits.iter().any(|event| step.expect.contains(event))));
    if !declared.is_empty() {
        return declared;
    }
    // A subscriber need not declare what it publishes. In that case it is matched by the event that opens the step.
    owned().filter(|(_, it)| it.emits.is_empty() && step.because_of.contains(&it.on)).collect()
}

/// The subscribers whose events lead to the step's answer, through any number of others.
fn upstream<'a>(step: &'a Expected, services: &'a [ServiceEntry]) -> Vec<(&'a str, &'a Reaction)> {
    let (mut wanted, mut found) = (BTreeSet::from_iter(owed(step)), Vec::new());
    loop {
        let leading = reactions(services).filter(|(_, it)| it.emits.iter().any(|event| wanted.contains(&**event)));
        let leading: Vec<_> = leading.collect();
        if leading.len() == found.len() {
            return found;
        }
        wanted.extend(leading.iter().map(|(_, reaction)| reaction.on.as_str()));
        found = leading;
    }
}
