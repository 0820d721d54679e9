//! Lists the deliveries on which a flow may depend, and finds the open step and the part that each would answer.

use std::collections::{HashMap, HashSet};

use sagamesh_contracts::catalogue::{Reaction, ServiceEntry};
use uuid::Uuid;

use crate::lineage::Lineage;
use crate::matching::Scope;
use crate::parts::Parts;
use crate::progress::Expected;
use crate::timeline::{Timeline, TimelineEvent};

/// The delivery of one of a flow's events to a subscriber.
#[derive(Clone, Copy)]
pub(crate) struct Delivery<'a> {
    pub(crate) service: &'a str,
    pub(crate) reaction: &'a Reaction,
    pub(crate) event: &'a TimelineEvent,
    /// The position of the event in the flow.
    pub(crate) at: usize,
}

impl<'a> Delivery<'a> {
    /// The deliveries that may publish an event, and have published none that the timeline has.
    pub(crate) fn without_outcome(timeline: &'a Timeline, services: &'a [ServiceEntry]) -> Vec<Self> {
        let mut subscribers: HashMap<&str, Vec<(&str, &Reaction)>> = HashMap::new();
        for entry in services {
            // A subscriber need not declare what it publishes, so only a service without events is sure to publish
            // none.
            for reaction in entry.reactions.iter().filter(|it| !it.emits.is_empty() || !entry.events.is_empty()) {
                subscribers.entry(&reaction.on).or_default().push((&entry.service, reaction));
            }
        }
        let outcome =
            |event: &'a TimelineEvent| Some((event.caused_by?, event.service.as_str(), event.publisher.as_str()));
        let outcomes: HashSet<(Uuid, &str, &str)> = timeline.events.iter().filter_map(outcome).collect();
        let mut found = Vec::new();
        for (at, event) in timeline.events.iter().enumerate() {
            for &(service, reaction) in subscribers.get(event.qualified_name()).into_iter().flatten() {
                let delivery = Self { service, reaction, event, at };
                let subscriber = reaction.subscriber.as_str();
                let has_outcome = delivery.ids().any(|id| outcomes.contains(&(id, service, subscriber)));
                if !has_outcome && delivery.is_consumed() {
                    found.push(delivery);
                }
            }
        }
        found
    }

    /// The ids by which an effect may name the event as its cause.
    pub(crate) fn ids(&self) -> impl Iterator<Item = Uuid> {
        self.event.newer_versions().iter().map(|version| version.id).chain([self.event.id, self.event.occurrence_id])
    }

    /// Whether the subscriber reads one of the major versions in which the event was published.
    fn is_consumed(&self) -> bool {
        let newer = self.event.newer_versions();
        self.reaction.types().any(|it| it == self.event.event_type || newer.iter().any(|newer| newer.event_type == it))
    }
}

/// The open steps of a flow.
pub(crate) struct Inquiry<'a> {
    pub(crate) steps: Vec<OpenStep<'a>>,
}

/// An open step, with the part that each event of the flow is about.
pub(crate) struct OpenStep<'a> {
    pub(crate) step: &'a Expected,
    pub(crate) parts: Option<Parts>,
    scopes: Vec<Scope>,
    /// The position of each open part among the open ones, by its number.
    positions: HashMap<usize, usize>,
}

/// An open step, by its position in an [`Inquiry`].
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Place {
    pub(crate) step: usize,
    /// One of its open parts. `None` stands for the whole step.
    pub(crate) part: Option<usize>,
}

impl<'a> Inquiry<'a> {
    pub(crate) fn new(timeline: &'a Timeline) -> Self {
        let lineage = Lineage::new(timeline.flow_id, &timeline.events);
        let open = |step: &'a Expected| {
            let matching = step.matching(&lineage, &timeline.ended_with);
            let positions = matching.open().enumerate().map(|(position, (number, _))| (number, position)).collect();
            OpenStep { step, parts: Parts::of(step, &matching), scopes: matching.scopes(), positions }
        };
        let mut steps: Vec<OpenStep<'a>> = timeline.expected.iter().map(open).collect();
        // A step that some parts have answered says most about a delivery.
        steps.sort_by_key(|open| open.parts.as_ref().is_none_or(|parts| parts.tally.answered == 0));
        Self { steps }
    }

    /// The step that a delivery would answer.
    pub(crate) fn place_of(&self, delivery: &Delivery<'_>) -> Option<Place> {
        let mut owed = self.steps.iter().enumerate().filter(|(_, open)| open.is_owed_by(delivery));
        owed.find_map(|(step, open)| match open.scopes[delivery.at] {
            Scope::All => Some(Place { step, part: None }),
            Scope::Part(number) => {
                let position = *open.positions.get(&number)?;
                Some(Place { step, part: open.parts.is_some().then_some(position) })
            }
            Scope::None => None,
        })
    }

    /// The step that an event with this name and key would answer.
    pub(crate) fn place_of_event(&self, event: &str, key: &str) -> Option<Place> {
        let step = self.steps.iter().position(|open| open.step.expect.iter().any(|expected| expected == event))?;
        let parts = self.steps[step].parts.as_ref();
        Some(Place { step, part: parts.and_then(|parts| parts.open.iter().position(|part| part.key == key)) })
    }
}

impl OpenStep<'_> {
    fn is_owed_by(&self, Delivery { service, reaction, .. }: &Delivery<'_>) -> bool {
        let is_able = match reaction.emits.as_slice() {
            // A subscriber that does not declare what it publishes is matched by the event that opens the step.
            [] => self.step.because_of.contains(&reaction.on),
            emits => emits.iter().any(|event| self.step.expect.contains(event)),
        };
        is_able && *service == self.step.owner
    }
}
