//! The subscribers of a program on a library, as the delivery path sees them: claims, outside calls and [steps](super::steps).

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;
use uuid::Uuid;

use super::event::{Claiming, RemoteEvent, only_the_program_commits};
use super::steps::{Stepping, Steps};
use crate::base::gathering::Gathering;
use crate::delivery::calling::stored_result;
use crate::delivery::give_up::Limits;
use crate::delivery::registry::{
    LibraryRoute, LibrarySteps, Prepared, PreparedCall, Registry, RemoteClaim, Runs, Sending,
};
use crate::handler::call::{Call, GaveUp};
use crate::handler::failure::Failure;
use crate::handler::kind::HandlerKind;
use crate::handler::saga::check::StateType;
use crate::handler::saga::outline::SagaOutline;
use crate::handler::subscriber::Handled;
use crate::handler::tx::Tx;
use crate::sidecar::handler::RemoteSubscriber;
use crate::sidecar::handler::effects::{self, Allowed, Answered};
use crate::sidecar::handler::library::{CHECK_WITHIN, EVENT, Endpoint, JSON, Program};
use crate::sidecar::handler::saga::{self as saga, ClaimedStep, RemoteSaga};

struct OfLibrary {
    subscriber: Arc<RemoteSubscriber>,
    endpoint: Endpoint,
    /// Present if it is a step.
    saga: Option<Arc<RemoteSaga>>,
}

/// One attempt at a delivery that the program claims in its own transaction.
struct Request {
    of: Arc<OfLibrary>,
    event: Arc<RemoteEvent>,
    /// Present if that transaction records how a call has ended.
    ending: Option<Ending>,
}

/// One attempt at an outside call.
struct Calling {
    of: Arc<OfLibrary>,
    event: Arc<RemoteEvent>,
    /// The program's stored answer.
    result: Option<String>,
    gave_up: Option<GaveUp>,
}

/// The answer of a call whose result the program records in its own transaction.
#[derive(Serialize, Deserialize)]
struct Returned {
    result: Box<RawValue>,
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
        subscribers: Vec<RemoteSubscriber>,
    ) -> Vec<SagaOutline> {
        let sagas = sagas(program, &subscribers);
        for subscriber in subscribers.into_iter().map(Arc::new) {
            let RemoteSubscriber { name, kind, options, .. } = *subscriber;
            let (saga, field, is_pure) = match kind {
                HandlerKind::LibraryStep { saga, key, has_transaction, .. } => {
                    (sagas.iter().find(|it| it.outline.name == saga).cloned(), key, !has_transaction)
                }
                _ => (None, None, false),
            };
            let path = if is_pure { "steps" } else { "subscribers" };
            let mut endpoint = Endpoint::new(program, path, name, options.policy.timeout);
            endpoint.has_transaction = kind.is_transaction_of_library();
            let steps = saga.clone().filter(|_| is_pure).map(|saga| {
                Arc::new(Steps { subscriber: Arc::clone(&subscriber), endpoint: endpoint.clone(), saga, field })
            });
            let route = LibraryRoute {
                subscriber: Arc::clone(&subscriber),
                endpoint: endpoint.clone(),
                gathering: (options.batch.get() > 1).then(|| Gathering::new(options.batch.get())),
                steps: steps.clone().map(|steps| steps as Arc<dyn LibrarySteps>),
            };
            let of = Arc::new(OfLibrary { subscriber: Arc::clone(&subscriber), endpoint, saga });
            self.push_remote(subscriber, Some(route), move |event| match &steps {
                Some(steps) => Box::new(Stepping::new(Arc::clone(steps), event)),
                None => Arc::clone(&of).attempt(Arc::new(event)),
            });
        }
        sagas.iter().map(|saga| saga.outline.clone()).collect()
    }
}

fn sagas(program: &Arc<dyn Program>, subscribers: &[RemoteSubscriber]) -> Vec<Arc<RemoteSaga>> {
    let mut sagas: Vec<RemoteSaga> = Vec::new();
    for subscriber in subscribers {
        let HandlerKind::LibraryStep { saga: name, version, key, .. } = subscriber.kind else { continue };
        let step = saga::step_outline(subscriber, key);
        match sagas.iter_mut().find(|saga| saga.outline.name == name) {
            Some(saga) => saga.outline.steps.push(step),
            None => {
                let state_type = StateType::Remote(Endpoint::new(program, "states", name, CHECK_WITHIN));
                let outline = SagaOutline { name, personal: &[], state_type, steps: vec![step] };
                sagas.push(RemoteSaga::new(outline, version));
            }
        }
    }
    sagas.into_iter().map(Arc::new).collect()
}

impl OfLibrary {
    fn attempt(self: Arc<Self>, event: Arc<RemoteEvent>) -> Box<dyn Prepared> {
        match self.subscriber.kind {
            HandlerKind::LibraryCall => Box::new(Calling { of: self, event, result: None, gave_up: None }),
            _ => Box::new(Claiming(Arc::new(Request { of: self, event, ending: None }))),
        }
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
        let (HandlerKind::LibraryStep { key: field, .. }, Some(saga)) = (self.of.subscriber.kind, &self.of.saga) else {
            return Ok(None);
        };
        saga.claimed_step(saga::key_of(&self.event.metadata, self.event.data.get().as_bytes(), field)?).map(Some)
    }

    fn gave_up(&self) -> Option<&str> {
        let Some(Ending::GaveUp(gave_up)) = &self.ending else { return None };
        Some(&gave_up.error)
    }

    fn post<'a>(&'a self, key: Uuid, ticket: &'a str, sending: Sending) -> BoxFuture<'a, Result<Duration, Failure>> {
        Box::pin(async move {
            let OfLibrary { subscriber, endpoint, .. } = &*self.of;
            let event = self.cloud_event(ticket)?;
            let trace = self.event.trace();
            let answer = match self.ending.as_ref().map(Ending::path_and_fields) {
                None => endpoint.post(EVENT, key, event, trace).await?,
                Some((path, fields)) => {
                    let mut endpoint = Endpoint::new(&endpoint.program, path, subscriber.name, endpoint.timeout);
                    endpoint.has_transaction = true;
                    endpoint.post(JSON, key, format!(r#"{{"event":{event},{fields}}}"#), trace).await?
                }
            };
            if sending == Sending::Redo {
                return answer.of_redo().map(|()| Duration::ZERO);
            }
            Ok(answer.handler_times()?.into_iter().sum())
        })
    }
}

impl Ending {
    /// Where the program records it, and the JSON fields that accompany the event.
    fn path_and_fields(&self) -> (&'static str, String) {
        match self {
            Self::Returned(result) => ("results", format!(r#""result":{result}"#)),
            Self::GaveUp(GaveUp { key, error }) => {
                ("giveups", format!(r#""idempotency_key":"{key}","error":{}"#, json!(error)))
            }
        }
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
            let Self { of, event, .. } = &*self;
            let answer = of.endpoint.post(EVENT, call.key, event.encode(None)?, event.trace()).await?;
            if let Some(returned) = answer.body.as_ref().ok().and_then(|it| serde_json::from_slice::<Returned>(it).ok())
            {
                return Ok(serde_json::to_string(&returned)?);
            }
            let answered: Answered = answer.json()?;
            // A stored answer is final, so an invalid one would outlive the program's fix.
            of.allowed().check(&answered.effects)?;
            Ok(serde_json::to_string(&answered)?)
        })
    }

    fn has_recording_handler(&self) -> bool {
        self.ending_to_record().is_some()
    }

    fn recording_claim(&self) -> Option<Arc<dyn RemoteClaim>> {
        let ending = Some(self.ending_to_record()?);
        Some(Arc::new(Request { of: Arc::clone(&self.of), event: Arc::clone(&self.event), ending }))
    }

    fn answer(&mut self, result: String) {
        self.result = Some(result);
    }

    fn limits(&self) -> Option<Limits> {
        Limits::of(self.of.subscriber.options)
    }

    fn give_up(&mut self, gave_up: GaveUp) {
        self.gave_up = Some(gave_up);
    }
}

impl Prepared for Calling {
    fn run<'a>(self: Box<Self>, tx: &'a mut Tx) -> BoxFuture<'a, Result<Handled, Failure>> {
        Box::pin(async move {
            if self.ending_to_record().is_some() {
                return Err(only_the_program_commits());
            }
            let answered: Answered = stored_result(self.result.as_deref())?;
            effects::apply(self.of.allowed().check(&answered.effects)?, tx).await?;
            Ok(Handled::Effect)
        })
    }

    fn runs(&mut self) -> Runs<'_> {
        Runs::AfterCall(self)
    }
}
