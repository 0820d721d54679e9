//! One interleaving of a flow's steps, as a timeline and as a flow that a replay follows. No I/O.

use envelope::json::Json;
use replay::{Delivery, Ending, Flow, StoredEvent, Turn};
use serde::Serialize;
use serde_json::Value;

use crate::events::{first_versions, name_of};
use crate::executor::Outcome;
use crate::search::Choice;
use crate::steps::{Action, Step, Steps};

/// A path in terms that another explorer of the flow can follow: each step with the events that it left.
pub(crate) type Trace = Vec<(Choice<Step>, Vec<usize>)>;

pub(crate) struct Interleaving {
    pub(crate) flow: Flow,
    pub(crate) timeline: Vec<Line>,
    /// The results that its outside calls got, each with its service.
    calls: Vec<(String, Value)>,
}

/// One step of a timeline.
#[derive(Debug, Serialize)]
pub(crate) struct Line {
    pub(crate) service: String,
    /// The subscriber, operation or timer. For a scheduled event, the one that scheduled it.
    name: String,
    /// The event that it consumed.
    consumed: Option<String>,
    consumed_key: Option<String>,
    /// Whether the step is a scheduled event that falls due.
    scheduled: bool,
    /// The result of its outside call, as JSON text.
    call: Option<String>,
    published: Vec<String>,
    published_keys: Vec<String>,
    /// How a delivery ended, unless in plain success.
    ending: Option<String>,
}

impl Interleaving {
    pub(crate) fn new(captured: &Flow) -> Self {
        let flow = Flow { id: captured.id, ..Flow::default() };
        Self { flow, timeline: Vec::new(), calls: Vec::new() }
    }

    /// Adds a step. One without an outcome is a delivery whose call keeps failing.
    pub(crate) fn add(&mut self, steps: &Steps, step: Step, published: &[usize], outcome: Option<&Outcome>) {
        let ((service, name), event) = (steps.taker(step), &steps.events_of(step)[0]);
        let (is_delivery, known) = (matches!(step.action, Action::Deliver { .. }), self.flow.events.len());
        // A replay runs a request only for an event, so one that failed keeps its captured event.
        let of_failed_request = (!is_delivery && published.is_empty()).then_some(event);
        for event in published.iter().map(|event| &steps.events[*event]).chain(of_failed_request) {
            self.flow.events.push(event.clone());
        }
        let published = || first_versions(&self.flow.events[known..known + published.len()]);
        let unusual = outcome.and_then(|it| it.delivery.as_ref()).filter(|it| it.ending != Ending::Handled);
        self.timeline.push(Line {
            service: service.to_owned(),
            name: name.to_owned(),
            consumed: is_delivery.then(|| name_of(event)),
            consumed_key: is_delivery.then(|| event.metadata().key.clone()),
            scheduled: matches!(step.action, Action::Fire { .. }),
            call: outcome.and_then(|it| it.task.call.as_ref()).map(|it| replay::state::to_json(it).to_string()),
            published: published().map(name_of).collect(),
            published_keys: published().map(|event| event.metadata().key.clone()).collect(),
            ending: outcome.map_or(Some("its call keeps failing".to_owned()), |_| unusual.map(ToString::to_string)),
        });
        let Some(outcome) = outcome else { return };
        self.flow.deliveries.extend(unusual.cloned());
        self.calls.extend(outcome.task.captured_call().map(|call| (service.to_owned(), call)));
        let name = if is_delivery { name.to_owned() } else { replay::publishing_turn(event) };
        let (event, position) = (event.occurrence(), self.timeline.len());
        self.flow.turns.push(Turn { event, service: service.to_owned(), name, position });
    }

    /// Notes a delivery that the interleaving did not get to, so that a replay does not make it either.
    pub(crate) fn add_pending(&mut self, steps: &Steps, step: Step) {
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

    /// The flow to save, with the captured state and the results that its own outside calls got.
    pub(crate) fn to_capture(&self, captured: &Flow) -> anyhow::Result<Flow> {
        let mut flow = self.flow.clone();
        for (event, sequence) in flow.events.iter_mut().zip(1..) {
            *event = StoredEvent::new(event.raw().clone(), sequence, event.stored_at())?;
        }
        for service in captured.states.keys().chain(self.calls.iter().map(|(service, _)| service)) {
            let mut sections = captured.sections(service);
            sections.calls = self.calls.iter().filter(|(it, _)| it == service).map(|(_, call)| call.clone()).collect();
            flow.states.extend(sections.into_state().map(|state| (service.clone(), state)));
        }
        Ok(flow)
    }
}

/// The result of a call as its author wrote it. A library stores it as `{"result": VALUE}`.
fn plain_result(stored: &str) -> String {
    match Json::parse(stored.as_bytes()).unwrap_or_default().fields() {
        [(name, value)] if name == "result" => value.to_string(),
        _ => stored.to_owned(),
    }
}

impl Line {
    /// `own_key` is the key of the flow, which goes without saying.
    pub(crate) fn cells(&self, own_key: &str) -> [String; 4] {
        let keyed = |(event, key): (&String, &String)| match key.strip_prefix(own_key) {
            Some("") => event.clone(),
            Some(rest) if !rest.starts_with(char::is_alphanumeric) => format!("{event}[…{rest}]"),
            _ => format!("{event}[{key}]"),
        };
        let cause = match self.consumed.as_ref().zip(self.consumed_key.as_ref()) {
            Some(event) => format!("gets {}", keyed(event)),
            None if self.scheduled => "its time has come".to_owned(),
            None => String::new(),
        };
        let published = Vec::from_iter(self.published.iter().zip(&self.published_keys).map(keyed)).join(", ");
        let result = (!published.is_empty()).then(|| format!("publishes {published}")).or_else(|| self.ending.clone());
        let call = self.call.as_ref().map(|result| format!("its call returns {:.60}", plain_result(result)));
        [self.service.clone(), self.name.clone(), cause, Vec::from_iter(call.into_iter().chain(result)).join("; ")]
    }
}
