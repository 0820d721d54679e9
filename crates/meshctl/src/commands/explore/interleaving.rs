//! One interleaving of a flow's steps, as a timeline and as a flow that a replay follows. No I/O.

use replay::{Delivery, Ending, Flow, StoredEvent, Turn};
use serde::Serialize;

use super::runner::{name_of, substitute_call};
use super::steps::{Action, Step, Steps};

pub(super) struct Interleaving {
    pub(super) flow: Flow,
    pub(super) timeline: Vec<Line>,
}

/// One step of a timeline.
#[derive(Debug, Serialize)]
pub(super) struct Line {
    service: String,
    /// The subscriber, operation or timer. For a scheduled event, the one that scheduled it.
    name: String,
    /// The event that it consumed.
    consumed: Option<String>,
    /// Whether the step is a scheduled event that falls due.
    scheduled: bool,
    published: Vec<String>,
    /// How a delivery ended, unless in plain success.
    ending: Option<String>,
}

impl Interleaving {
    pub(super) fn new(captured: &Flow) -> Self {
        Self {
            flow: Flow { id: captured.id, states: captured.states.clone(), ..Flow::default() },
            timeline: Vec::new(),
        }
    }

    pub(super) fn add(
        &mut self,
        steps: &Steps,
        step: Step,
        published: &[usize],
        delivery: Option<&Delivery>,
    ) -> anyhow::Result<()> {
        let ((service, name), event) = (steps.taker(step), &steps.events_of(step)[0]);
        let mut published: Vec<&StoredEvent> = published.iter().map(|event| &steps.events[*event]).collect();
        // A replay runs a request only for an event, so one that failed keeps its captured event.
        let of_failed_request = (delivery.is_none() && published.is_empty()).then_some(event);
        for event in published.iter().copied().chain(of_failed_request) {
            self.flow.events.push(StoredEvent::new(
                event.raw().clone(),
                self.flow.events.len() as u64 + 1,
                event.stored_at(),
            )?);
        }
        published.dedup_by_key(|event| event.occurrence());
        let unusual = delivery.filter(|delivery| delivery.ending != Ending::Handled);
        self.flow.deliveries.extend(unusual.cloned());
        self.timeline.push(Line {
            service: service.to_owned(),
            name: name.to_owned(),
            consumed: delivery.map(|_| name_of(event)),
            scheduled: matches!(step.action, Action::Fire { .. }),
            published: published.into_iter().map(name_of).collect(),
            ending: unusual.map(ToString::to_string),
        });
        let name = if delivery.is_some() { name.to_owned() } else { replay::publishing_turn(event) };
        self.flow.turns.push(Turn {
            event: event.occurrence(),
            service: service.to_owned(),
            name,
            position: self.timeline.len(),
        });
        Ok(())
    }

    /// Notes a delivery that the interleaving did not get to, so that a replay does not make it either.
    pub(super) fn add_pending(&mut self, steps: &Steps, step: Step) {
        let ((service, subscriber), event) = (steps.taker(step), steps.events_of(step)[0].occurrence());
        let (service, subscriber) = (service.to_owned(), subscriber.to_owned());
        self.flow.deliveries.push(Delivery {
            service,
            subscriber,
            event,
            ending: Ending::Pending,
            reason: None,
            error: None,
        });
    }

    /// The flow to save, with the results that its outside calls got.
    pub(super) fn to_capture(&self, captured: &Flow) -> Flow {
        let mut flow = self.flow.clone();
        for Turn { event, service, name, .. } in &self.flow.turns {
            let (mut sections, event) =
                (flow.sections(service), flow.events.iter().find(|it| it.occurrence() == *event));
            sections.calls.extend(event.and_then(|event| substitute_call(captured, (service, name), event)));
            flow.states.extend(sections.into_state().map(|state| (service.clone(), state)));
        }
        flow
    }
}

impl Line {
    pub(super) fn cells(&self) -> [String; 4] {
        let cause = match &self.consumed {
            Some(event) => format!("gets {event}"),
            None if self.scheduled => "its time has come".to_owned(),
            None => String::new(),
        };
        let published = (!self.published.is_empty()).then(|| format!("publishes {}", self.published.join(", ")));
        [self.service.clone(), self.name.clone(), cause, published.or_else(|| self.ending.clone()).unwrap_or_default()]
    }
}
