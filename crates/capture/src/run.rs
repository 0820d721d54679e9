//! Replays one flow in a sandbox, one transaction at a time. There are no timed waits: a step runs as soon as the steps that it
//! depends on are done.

mod plan;
mod schedule;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use uuid::Uuid;

use crate::protocol::{Description, Reply, Request};
use crate::silent::SilentRequest;
use crate::{Delivery, Ending, Flow, StoredEvent, Turn};
pub use plan::inputs;
use plan::{Action, PlannedStep};
use schedule::Schedule;

/// A flow that takes more steps is treated as an endless loop.
const STEPS_MAX: usize = 10_000;
/// The longest delay between a request and an injected kill: about the duration of a transaction in a sandbox.
const KILL_WITHIN_MICROS: u64 = 12_000;

/// The services that run in a sandbox. One without a description cannot be stepped, and consumes from the stream.
pub type Services = BTreeMap<String, Option<Description>>;

/// Where a flow is replayed.
pub trait Sandbox {
    /// An error of the sandbox itself.
    type Error;

    /// The services in it. The events of any other service come from the capture.
    fn services(&self) -> &Services;

    /// Sends a request to a service.
    fn ask(&mut self, service: &str, request: Request) -> impl Future<Output = Result<Reply, Self::Error>>;

    /// Like [`Sandbox::ask`], but kills the service after a delay and restarts it.
    fn ask_and_kill(
        &mut self,
        service: &str,
        request: Request,
        after: Duration,
    ) -> impl Future<Output = Result<(), Self::Error>>;

    /// Publishes a captured event as it is.
    fn inject(&mut self, event: &StoredEvent) -> impl Future<Output = Result<(), Self::Error>>;

    /// The events since the last call, injected ones included. With `patient`, it waits a moment for one.
    fn collect(&mut self, patient: bool) -> impl Future<Output = Result<Vec<StoredEvent>, Self::Error>>;
}

/// How to replay.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// `<service>/<name>` of operations and timers that the catalogue lists.
    pub actions: BTreeSet<String>,
    /// None to follow the capture.
    pub mutations: Option<Mutations>,
}

/// The faults to inject into a replay.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Mutations {
    /// Deliver every event a second time, some time later.
    pub duplicate: bool,
    /// Take the steps that are possible in any order.
    pub reorder: bool,
    /// Kill one service during one of its steps.
    pub crash: bool,
    /// The seed of all random choices.
    pub seed: u64,
}

/// Why a flow could not be replayed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RunError<E> {
    /// The sandbox failed.
    #[error("{0:#}")]
    Sandbox(E),
    /// A service could not import its state.
    #[error("{0} cannot import its state: {1}")]
    State(String, String),
    /// A service could not make a delivery at all.
    #[error("{0} cannot be stepped: {1}")]
    Step(String, String),
    /// The flow does not end: events keep causing events.
    #[error("the flow did not come to rest within {STEPS_MAX} steps")]
    Restless,
}

/// The result of a replay.
#[derive(Debug, Clone, Default)]
pub struct Replayed {
    /// The events in the order of the sandbox's stream, and how every delivery ended.
    pub flow: Flow,
    /// The steps in words, in their order.
    pub steps: Vec<String>,
    /// The number of the step that published each event.
    pub(crate) published_in: HashMap<Uuid, usize>,
    /// Why a service could not redo an event, by its id.
    pub(crate) not_redone: HashMap<Uuid, String>,
    /// The first events of the transactions that their service was asked to redo, and that came from the capture instead.
    pub(crate) not_run: Vec<Uuid>,
    /// The silent requests that have failed, each with its error.
    pub(crate) refused: Vec<(SilentRequest, String)>,
}

/// Replays one flow.
///
/// # Errors
/// See [`RunError`]. A failing handler is not an error: it is recorded as the delivery's ending.
pub async fn run<S: Sandbox>(
    sandbox: &mut S,
    captured: &Flow,
    options: &Options,
) -> Result<Replayed, RunError<S::Error>> {
    let services = sandbox.services().clone();
    import(sandbox, captured).await?;
    let schedule = Schedule::new(captured, &services, options);
    let replayed = Replayed { flow: Flow { id: captured.id, ..Flow::default() }, ..Replayed::default() };
    let mut run = Run { sandbox, captured, schedule, replayed, follows_capture: options.mutations.is_none() };
    let mut silent = SilentRequest::all(captured, &services);
    while run.replayed.steps.len() < STEPS_MAX {
        if let Some(due) = silent.iter().position(|request| request.is_due(&run.replayed.flow)) {
            run.send(silent.remove(due)).await?;
            continue;
        }
        if let Some(step) = run.schedule.next(&run.replayed.flow) {
            run.take(step).await?;
            continue;
        }
        let has_news = run.awaits_free_service(&services) && run.collect(true).await?;
        if !has_news && !run.schedule.give_up_one() {
            if silent.is_empty() {
                return Ok(run.replayed);
            }
            // The request comes from outside, also when the step that it followed does not happen.
            run.send(silent.remove(0)).await?;
        }
    }
    Err(RunError::Restless)
}

/// Gives each service its captured state.
///
/// # Errors
/// When the sandbox fails, or a service refuses its state.
pub async fn import<S: Sandbox>(sandbox: &mut S, captured: &Flow) -> Result<(), RunError<S::Error>> {
    for (service, state) in &captured.states {
        let has_start = !captured.sections(service).start.is_empty();
        if matches!(sandbox.services().get(service), Some(Some(it)) if has_start || plan::has_state(captured, service, it))
            && let Reply::Failed(why) =
                sandbox.ask(service, Request::Import(state.clone())).await.map_err(RunError::Sandbox)?
        {
            return Err(RunError::State(service.clone(), why));
        }
    }
    Ok(())
}

struct Run<'a, S> {
    sandbox: &'a mut S,
    captured: &'a Flow,
    schedule: Schedule<'a>,
    replayed: Replayed,
    follows_capture: bool,
}

impl<S: Sandbox> Run<'_, S> {
    async fn take(&mut self, step: PlannedStep) -> Result<(), RunError<S::Error>> {
        let Some(event) = step.event_in(self.captured, &self.replayed.flow).cloned() else { return Ok(()) };
        if let Some(parked) = self.still_parked(&step, &event) {
            self.replayed.flow.deliveries.push(parked);
            return Ok(());
        }
        let who = format!("{}/{}", step.service, step.name);
        let what = event.metadata().event_type.to_string();
        let mut again = step.action == Action::Repeat;
        if step.action != Action::Inject
            && let Some(after) = self.schedule.crash(KILL_WITHIN_MICROS)
        {
            self.replayed.steps.push(format!("{} is killed while {} works on {what}", step.service, step.name));
            let request = self.request(&step, &event, again);
            self.sandbox.ask_and_kill(&step.service, request, after).await.map_err(RunError::Sandbox)?;
            self.collect(false).await?;
            again = true;
        }
        match step.action {
            Action::Inject | Action::Redo => {
                self.replayed.steps.push(format!("{who} publishes {what}"));
                self.publish(&step, &event).await?;
            }
            Action::Deliver | Action::Repeat => {
                self.replayed.steps.push(format!("{who} gets {what}{}", if again { " again" } else { "" }));
                self.deliver(&step, self.request(&step, &event, again)).await?;
            }
        }
        if step.action != Action::Repeat {
            let name = if step.action == Action::Deliver { step.name } else { crate::order::publishing_turn(&event) };
            let PlannedStep { event, service, .. } = step;
            self.replayed.flow.turns.push(Turn { event, service, name, position: self.replayed.steps.len() });
        }
        self.collect(false).await.map(drop)
    }

    /// Sends a request again that published nothing.
    async fn send(&mut self, request: SilentRequest) -> Result<(), RunError<S::Error>> {
        let SilentRequest { service, id: event, operation: name, route, .. } = request.clone();
        let Some(stand_in) = request.stand_in(self.captured) else {
            return Err(RunError::State(
                service,
                format!("the operation or the context of request {event} is invalid"),
            ));
        };
        self.replayed.steps.push(format!("{service}/{name} gets {route}"));
        let reply = self.sandbox.ask(&service, Request::Redo(Box::new(stand_in))).await.map_err(RunError::Sandbox)?;
        if let Reply::Failed(why) = reply {
            self.replayed.refused.push((request, why));
        }
        self.replayed.flow.turns.push(Turn { event, service, name, position: self.replayed.steps.len() });
        self.collect(false).await.map(drop)
    }

    /// The captured delivery, if it was parked behind a failure of its key that this replay has not removed. A sandbox would
    /// run it, because it parks no retry and keeps no order between subscribers.
    fn still_parked(&self, step: &PlannedStep, event: &StoredEvent) -> Option<Delivery> {
        let is_behind = |it: &Delivery| it.ending == Ending::Parked && it.reason.as_deref() == Some("behind");
        let captured = self.captured.delivery(&step.service, &step.name, step.event)?;
        if !self.follows_capture || step.action != Action::Deliver || !is_behind(captured) {
            return None;
        }
        let has_blocker = |flow: &Flow| {
            let of_key = flow.events.iter().filter(|other| other.metadata().key == event.metadata().key);
            let earlier: Vec<Uuid> = of_key.map(StoredEvent::occurrence).take_while(|id| *id != step.event).collect();
            let mut failures = flow.deliveries.iter().filter(|it| it.ending.is_failure() && !is_behind(it));
            failures.any(|failure| failure.service == step.service && earlier.contains(&failure.event))
        };
        // A blocker that the capture does not have belongs to another flow.
        (has_blocker(&self.replayed.flow) || !has_blocker(self.captured)).then(|| captured.clone())
    }

    fn request(&self, step: &PlannedStep, event: &StoredEvent, again: bool) -> Request {
        let event = Box::new(event.clone());
        if step.action == Action::Redo {
            return Request::Redo(event);
        }
        let captured = self.captured.delivery(&step.service, &step.name, step.event);
        let once = self.follows_capture && captured.is_some_and(|delivery| delivery.ending == Ending::Retrying);
        Request::Deliver { event, subscriber: step.name.clone(), again, once }
    }

    /// Asks the service to redo the transaction that published `event`, or else injects all events of that transaction.
    async fn publish(&mut self, step: &PlannedStep, event: &StoredEvent) -> Result<(), RunError<S::Error>> {
        if self.replayed.flow.event(event.id()).is_some() {
            // A service that was killed had committed it.
            return Ok(());
        }
        let reply = match step.action {
            Action::Redo => self.sandbox.ask(&step.service, self.request(step, event, false)).await,
            _ => Ok(Reply::Unknown),
        };
        match reply.map_err(RunError::Sandbox)? {
            Reply::Failed(why) => drop(self.replayed.not_redone.insert(event.id(), why)),
            Reply::Unknown => {
                if matches!(step.action, Action::Redo) {
                    self.replayed.not_run.push(event.id());
                }
                for event in plan::transaction_of(self.captured, event) {
                    self.sandbox.inject(event).await.map_err(RunError::Sandbox)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    async fn deliver(&mut self, step: &PlannedStep, request: Request) -> Result<(), RunError<S::Error>> {
        let delivery: Delivery = match self.sandbox.ask(&step.service, request).await.map_err(RunError::Sandbox)? {
            Reply::Delivered(delivery) => delivery,
            Reply::Failed(why) => return Err(RunError::Step(step.service.clone(), why)),
            other => return Err(RunError::Step(step.service.clone(), format!("it replied {other:?}"))),
        };
        let deliveries = &mut self.replayed.flow.deliveries;
        deliveries.retain(|it| (it.event, &it.service, &it.subscriber) != (step.event, &step.service, &step.name));
        deliveries.push(delivery);
        Ok(())
    }

    /// Collects new events, and returns whether there were any.
    async fn collect(&mut self, patient: bool) -> Result<bool, RunError<S::Error>> {
        let events = self.sandbox.collect(patient).await.map_err(RunError::Sandbox)?;
        let mut any = false;
        for event in events {
            if self.replayed.flow.event(event.id()).is_none() {
                self.replayed.published_in.insert(event.id(), self.replayed.steps.len());
                self.schedule.offer(&event);
                self.replayed.flow.events.push(event);
                any = true;
            }
        }
        Ok(any)
    }

    /// Whether a service that is not stepped has yet to publish an event whose cause is there.
    fn awaits_free_service(&self, services: &Services) -> bool {
        let is_there = |id: Uuid| self.replayed.flow.event(id).is_some();
        self.captured.events.iter().any(|event| {
            matches!(services.get(event.service()), Some(None))
                && !is_there(event.id())
                && event.metadata().causation_id.is_some_and(is_there)
        })
    }
}
