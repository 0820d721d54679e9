//! The subscribers of a program on a library, as the delivery path sees them: claims, outside calls and [steps](super::steps).

use std::sync::Arc;
use std::time::Duration;

use envelope::DecodeError;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;
use tokio::sync::Semaphore;
use uuid::Uuid;

use super::event::{Claiming, ProgramCommits, RemoteEvent};
use super::steps::{Stepping, Steps};
use crate::base::gathering::Gathering;
use crate::delivery::calling::{RECORD_WITHIN, stored_result};
use crate::delivery::give_up::Limits;
use crate::delivery::registry::{
    Declaration, ErasedSubscriber, LibraryClaims, LibrarySteps, Listed, Prepared, PreparedCall, Registry, RemoteClaim,
    Sending,
};
use crate::delivery::{Incoming, Outage};
use crate::handler::call::{Call, GaveUp};
use crate::handler::failure::Failure;
use crate::handler::fairness::Fairness;
use crate::handler::rate::Rate;
use crate::handler::remote::RemoteSubscriber;
use crate::handler::remote::effects::{self, Allowed, Answered};
use crate::handler::remote::library::{Answer, CHECK_WITHIN, EVENT, Endpoint, JSON, Program, Role};
use crate::handler::saga::check::StateType;
use crate::handler::saga::outline::SagaOutline;
use crate::handler::saga::remote::{self as saga, ClaimedStep, RemoteSaga};
use crate::handler::subscriber::{Handled, Policy};
use crate::handler::tx::Tx;

struct OfLibrary {
    subscriber: Arc<RemoteSubscriber>,
    role: Role,
    endpoint: Endpoint,
    /// One for each request in flight, whether it has one delivery or a list.
    permits: Semaphore,
    /// Present if it takes lists.
    gathering: Option<Gathering<Listed>>,
    /// Present if it is a step.
    saga: Option<Arc<RemoteSaga>>,
    /// Present if that step is pure.
    steps: Option<Arc<Steps>>,
}

/// One attempt at a delivery.
struct Request {
    of: Arc<OfLibrary>,
    event: RemoteEvent,
}

struct Calling {
    request: Arc<Request>,
    /// The program's stored answer.
    result: Option<String>,
    gave_up: Option<GaveUp>,
}

/// The answer of a call whose result the program records in its own transaction.
#[derive(Serialize, Deserialize)]
struct Returned {
    result: Box<RawValue>,
}

/// The request for the transaction in which the program records how its call has ended.
struct Recording {
    request: Arc<Request>,
    ending: Ending,
}

enum Ending {
    Returned(Box<RawValue>),
    GaveUp(GaveUp),
}

impl Registry {
    /// Adds a library's subscribers, and returns the sagas that some of them are steps of.
    pub(crate) fn add_library(
        &mut self,
        program: &Arc<dyn Program>,
        subscribers: Vec<(RemoteSubscriber, Role)>,
    ) -> Vec<SagaOutline> {
        let sagas = sagas(program, &subscribers);
        for (subscriber, role) in subscribers {
            let (kind, batch, saga) = match role {
                Role::Claim { batch, .. } => ("subscribers", batch.get(), None),
                Role::Call { .. } => ("subscribers", 1, None),
                Role::Step { saga, has_transaction, batch, .. } => {
                    let saga = sagas.iter().find(|it| it.outline.name == saga).cloned();
                    (if has_transaction { "subscribers" } else { "steps" }, batch.get(), saga)
                }
            };
            let endpoint = Endpoint::new(program, kind, subscriber.name, subscriber.policy.timeout);
            let gathering = (batch > 1).then(|| Gathering::new(batch));
            let permits = Semaphore::new(subscriber.concurrency.get().min(Semaphore::MAX_PERMITS));
            let subscriber = Arc::new(subscriber);
            let steps = match (role, saga.clone()) {
                (Role::Step { key: field, has_transaction: false, .. }, Some(saga)) => Some(Arc::new(Steps {
                    subscriber: Arc::clone(&subscriber),
                    endpoint: endpoint.clone(),
                    saga,
                    field,
                })),
                _ => None,
            };
            self.push(Arc::new(OfLibrary { subscriber, role, endpoint, permits, gathering, saga, steps }));
        }
        sagas.iter().map(|saga| saga.outline.clone()).collect()
    }
}

fn sagas(program: &Arc<dyn Program>, subscribers: &[(RemoteSubscriber, Role)]) -> Vec<Arc<RemoteSaga>> {
    let mut sagas: Vec<RemoteSaga> = Vec::new();
    for (subscriber, role) in subscribers {
        let Role::Step { saga: name, version, key, .. } = *role else { continue };
        let step = saga::step_outline(subscriber, key);
        match sagas.iter_mut().find(|saga| saga.outline.name == name) {
            Some(saga) => saga.outline.steps.push(step),
            None => {
                let state_type = StateType::Remote(Endpoint::new(program, "states", name, CHECK_WITHIN));
                // Tools find the personal fields in the catalogue.
                let outline = SagaOutline { name, personal: &[], state_type, steps: vec![step] };
                sagas.push(RemoteSaga::new(outline, version));
            }
        }
    }
    sagas.into_iter().map(Arc::new).collect()
}

impl ErasedSubscriber for OfLibrary {
    fn declaration(&self) -> Declaration {
        Declaration::untyped(self.subscriber.name, self.subscriber.event, self.subscriber.older_majors)
    }

    fn policy(&self) -> Policy {
        // A call's result may be posted after the call.
        let (policy, requests) = (self.subscriber.policy, if self.calls_outside() { 2 } else { 1 });
        let attempts_max = self.limits().map_or(policy.attempts_max, Limits::delivery_attempts);
        Policy {
            attempts_max,
            timeout: policy.timeout.saturating_mul(requests).saturating_add(RECORD_WITHIN),
            ..policy
        }
    }

    fn prepare(self: Arc<Self>, incoming: &Incoming, attempt: u32) -> Result<Box<dyn Prepared>, DecodeError> {
        let event = RemoteEvent::read(&self.subscriber, incoming, attempt)?;
        Ok(match (self.steps.clone(), self.role) {
            (Some(steps), _) => Box::new(Stepping::new(steps, event)),
            (None, Role::Call { .. }) => {
                Box::new(Calling { request: Arc::new(Request { of: self, event }), result: None, gave_up: None })
            }
            (None, _) => Box::new(Claiming(Arc::new(Request { of: self, event }))),
        })
    }

    fn rate_limit(&self) -> Option<Rate> {
        self.subscriber.rate_limit
    }

    fn fairness(&self) -> Option<Fairness> {
        self.subscriber.fairness
    }

    fn calls_max(&self) -> Option<usize> {
        Some(self.subscriber.concurrency.get())
    }

    fn call_permits(&self) -> Option<&Semaphore> {
        Some(&self.permits)
    }

    fn calls_outside(&self) -> bool {
        matches!(self.role, Role::Call { .. })
    }

    fn published_names(&self) -> Option<Vec<String>> {
        Some(self.subscriber.publishes.iter().map(ToString::to_string).collect())
    }

    fn rebuilds(&self) -> bool {
        matches!(self.role, Role::Claim { resets: true, .. })
    }

    fn read_model(&self) -> Option<&'static str> {
        let Role::Claim { read_model, .. } = self.role else { return None };
        read_model
    }

    fn library_claims(&self) -> Option<LibraryClaims<'_>> {
        let batch = match self.role {
            Role::Claim { batch, .. } => batch.get(),
            Role::Step { has_transaction: true, batch, .. } => batch.get(),
            Role::Step { .. } | Role::Call { .. } => return None,
        };
        Some(LibraryClaims { endpoint: &self.endpoint, batch })
    }

    fn gathering(&self) -> Option<&Gathering<Listed>> {
        self.gathering.as_ref()
    }

    fn library_steps(&self) -> Option<Arc<dyn LibrarySteps>> {
        Some(self.steps.clone()?)
    }

    fn posts_to_own_program(&self) -> bool {
        true
    }

    fn probe(&self) -> BoxFuture<'_, Result<(), Outage>> {
        let RemoteSubscriber { name, transport, .. } = &*self.subscriber;
        Box::pin(async move { transport.probe().await.map_err(|error| Outage(format!("{name}: {error:#}"))) })
    }
}

impl OfLibrary {
    fn limits(&self) -> Option<Limits> {
        let Role::Call { gives_up: true, give_up_after } = self.role else { return None };
        Some(Limits { policy: self.subscriber.policy, time: give_up_after })
    }

    fn allowed(&self) -> Allowed<'_> {
        Allowed { publishes: &self.subscriber.publishes, program: &*self.endpoint.program }
    }
}

impl RemoteClaim for Request {
    fn subscriber(&self) -> &RemoteSubscriber {
        &self.of.subscriber
    }

    fn cloud_event(&self, ticket: &str) -> serde_json::Result<String> {
        self.event.encode(Some(ticket))
    }

    fn step(&self) -> Result<Option<ClaimedStep>, Failure> {
        let (Role::Step { key: field, .. }, Some(saga)) = (self.of.role, &self.of.saga) else { return Ok(None) };
        saga.claimed_step(saga::key_of(&self.event.metadata, self.event.data.get().as_bytes(), field)?).map(Some)
    }

    fn is_of_library(&self) -> bool {
        true
    }

    fn post<'a>(&'a self, key: Uuid, ticket: &'a str, sending: Sending) -> BoxFuture<'a, Result<Duration, Failure>> {
        Box::pin(async move {
            let answer = self.of.endpoint.post(EVENT, key, self.cloud_event(ticket)?, self.event.trace()).await?;
            committed(answer, sending)
        })
    }
}

fn committed(answer: Answer, sending: Sending) -> Result<Duration, Failure> {
    if sending == Sending::Redo {
        return answer.of_redo().map(|()| Duration::ZERO);
    }
    Ok(answer.handler_times()?.into_iter().sum())
}

impl RemoteClaim for Recording {
    fn subscriber(&self) -> &RemoteSubscriber {
        self.request.subscriber()
    }

    fn cloud_event(&self, ticket: &str) -> serde_json::Result<String> {
        self.request.cloud_event(ticket)
    }

    fn gave_up(&self) -> Option<&str> {
        let Ending::GaveUp(gave_up) = &self.ending else { return None };
        Some(&gave_up.error)
    }

    fn is_of_library(&self) -> bool {
        true
    }

    fn post<'a>(&'a self, key: Uuid, ticket: &'a str, sending: Sending) -> BoxFuture<'a, Result<Duration, Failure>> {
        Box::pin(async move {
            let Request { of, event } = &*self.request;
            let (kind, fields) = match &self.ending {
                Ending::Returned(result) => ("results", format!(r#""result":{result}"#)),
                Ending::GaveUp(GaveUp { key, error }) => {
                    ("giveups", format!(r#""idempotency_key":"{key}","error":{}"#, json!(error)))
                }
            };
            let endpoint = Endpoint::new(&of.endpoint.program, kind, of.subscriber.name, of.endpoint.timeout);
            let body = format!(r#"{{"event":{},{fields}}}"#, self.cloud_event(ticket)?);
            committed(endpoint.post(JSON, key, body, event.trace()).await?, sending)
        })
    }
}

impl Calling {
    /// The stored answer decides, so that a call which an earlier build has made ends as that build began it.
    fn ending_to_record(&self) -> Option<Ending> {
        if let Some(gave_up) = &self.gave_up {
            return Some(Ending::GaveUp(gave_up.clone()));
        }
        let Returned { result } = serde_json::from_str(self.result.as_ref()?).ok()?;
        Some(Ending::Returned(result))
    }
}

impl PreparedCall for Calling {
    fn call(&mut self, call: Call) -> BoxFuture<'_, Result<String, Failure>> {
        Box::pin(async move {
            let Request { of, event } = &*self.request;
            let answer = of.endpoint.post(EVENT, call.key, event.encode(None)?, event.trace()).await?;
            if let Some(returned) = answer.body.as_ref().ok().and_then(|it| serde_json::from_slice::<Returned>(it).ok())
            {
                return Ok(serde_json::to_string(&returned)?);
            }
            let answered: Answered = answer.json()?;
            // A stored answer is final, so an invalid one would outlive the program's fix.
            self.request.of.allowed().check(&answered.effects)?;
            Ok(serde_json::to_string(&answered)?)
        })
    }

    fn answer(&mut self, result: String) {
        self.result = Some(result);
    }

    fn limits(&self) -> Option<Limits> {
        self.request.of.limits()
    }

    fn give_up(&mut self, gave_up: GaveUp) {
        self.gave_up = Some(gave_up);
    }
}

impl Prepared for Calling {
    fn run<'a>(self: Box<Self>, tx: &'a mut Tx) -> BoxFuture<'a, Result<Handled, Failure>> {
        Box::pin(async move {
            if self.ending_to_record().is_some() {
                return Err(Failure::Reject(ProgramCommits.into()));
            }
            let answered: Answered = stored_result(self.result)?;
            effects::apply(self.request.of.allowed().check(&answered.effects)?, tx).await?;
            Ok(Handled::Effect)
        })
    }

    fn outside_call(&mut self) -> Option<&mut dyn PreparedCall> {
        Some(self)
    }

    fn remote_claim(&self) -> Option<Arc<dyn RemoteClaim>> {
        Some(Arc::new(Recording { request: Arc::clone(&self.request), ending: self.ending_to_record()? }))
    }
}
