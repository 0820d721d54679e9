//! One interleaving of a flow's steps, as a timeline and as a flow that a replay follows. No I/O.

use capture::{Delivery, Ending, Flow, StoredEvent, Turn};
use envelope::json::Json;
use serde::Serialize;
use serde_json::Value;

use crate::events::{first_versions, name_of};
use crate::executor::StepResult;
use crate::runner::Task;
use crate::search::Choice;
use crate::steps::{Step, Steps};

/// A path in terms that another explorer of the flow can follow: each step with the events that it left.
pub(crate) type Trace = Vec<(Choice<Step>, Vec<usize>)>;

pub(crate) struct Interleaving {
    pub(crate) flow: Flow,
    pub(crate) timeline: Vec<Line>,
    /// The results that its outside calls got, each with its service.
    calls: Vec<(String, Value)>,
}

/// One step of a timeline.
#[derive(Debug, Default, Serialize)]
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
    /// How it ended, unless in plain success.
    ending: Option<String>,
}

impl Interleaving {
    pub(crate) fn new(captured: &Flow) -> Self {
        let flow = Flow { id: captured.id, ..Flow::default() };
        Self { flow, timeline: Vec::new(), calls: Vec::new() }
    }

    /// Adds a step. One without an outcome is a delivery whose call keeps failing.
    pub(crate) fn add(&mut self, steps: &Steps, step: Step, published: &[usize], outcome: Option<&StepResult>) {
        if let Some(outcome) = outcome {
            let published = Vec::from_iter(published.iter().map(|event| steps.events[*event].clone()));
            return self.add_taken(&outcome.task, &published, outcome.delivery.as_ref(), outcome.problem.is_some());
        }
        let (service, name) = steps.taker(step);
        let line = Line::new(service, name, steps.events_of(step).first());
        self.timeline.push(Line { ending: Some("its call keeps failing".to_owned()), ..line });
    }

    /// Adds a step that has run.
    pub(crate) fn add_taken(
        &mut self,
        task: &Task,
        published: &[StoredEvent],
        delivery: Option<&Delivery>,
        has_failed: bool,
    ) {
        let event = &task.events[0];
        // A replay runs a request only for an event, so one that published none keeps its captured event.
        let of_silent_request = (!task.is_delivery && published.is_empty()).then_some(event);
        self.flow.events.extend(published.iter().chain(of_silent_request).cloned());
        let unusual = delivery.filter(|delivery| delivery.ending != Ending::Handled);
        let accepted =
            (of_silent_request.is_some() && !has_failed).then(|| "is accepted, and publishes nothing".to_owned());
        self.timeline.push(Line {
            scheduled: !task.is_delivery && event.is_scheduled(),
            call: task.call.as_ref().map(|result| capture::state::to_json(result).to_string()),
            published: first_versions(published).map(name_of).collect(),
            published_keys: first_versions(published).map(|event| event.metadata().key.clone()).collect(),
            ending: unusual.map(ToString::to_string).or(accepted),
            ..Line::new(&task.service, &task.name, task.is_delivery.then_some(event))
        });
        self.flow.deliveries.extend(unusual.cloned());
        self.calls.extend(task.captured_call().map(|call| (task.service.clone(), call)));
        let name = if task.is_delivery { task.name.clone() } else { capture::publishing_turn(event) };
        let position = self.timeline.len();
        self.flow.turns.push(Turn { event: event.occurrence(), service: task.service.clone(), name, position });
    }

    /// Notes a delivery that the interleaving did not get to, so that a replay does not make it either.
    pub(crate) fn add_pending(&mut self, steps: &Steps, step: Step) {
        let (service, subscriber) = steps.taker(step);
        self.withhold(service, subscriber, &steps.events_of(step)[0]);
    }

    pub(crate) fn withhold(&mut self, service: &str, subscriber: &str, event: &StoredEvent) {
        self.flow.deliveries.push(Delivery {
            service: service.to_owned(),
            subscriber: subscriber.to_owned(),
            event: event.occurrence(),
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
        // They are those of the captured order.
        flow.set_writes(&capture::writes::WritesByStart::new());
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
    fn new(service: &str, name: &str, consumed: Option<&StoredEvent>) -> Self {
        Self {
            service: service.to_owned(),
            name: name.to_owned(),
            consumed: consumed.map(name_of),
            consumed_key: consumed.map(|event| event.metadata().key.clone()),
            ..Self::default()
        }
    }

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
        let call = self.call.as_ref().map(|result| match capture::give_up::error_in(result) {
            Some(_) => "its call gives up".to_owned(),
            None => format!("its call returns {:.60}", plain_result(result)),
        });
        [self.service.clone(), self.name.clone(), cause, Vec::from_iter(call.into_iter().chain(result)).join("; ")]
    }
}
