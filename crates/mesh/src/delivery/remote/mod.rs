//! A [`RemoteSubscriber`] as the delivery path sees it. With [`Mode::Reply`] it is an outside call whose result is published.

mod cloud_event;

use std::sync::Arc;

use anyhow::{Context, anyhow, ensure};
use envelope::{DecodeError, Metadata};
use futures_util::future::BoxFuture;
use serde_json::value::RawValue;
use tokio::sync::Semaphore;
use uuid::Uuid;

use super::calling::RECORD_WITHIN;
use super::registry::{Declaration, ErasedSubscriber, Prepared, PreparedCall, Registry, RemoteClaim};
use super::{Incoming, Outage};
use crate::handler::call::Call;
use crate::handler::failure::{Failure, OrReject};
use crate::handler::fairness::Fairness;
use crate::handler::remote::{Mode, RemoteSubscriber, RepliedEvent};
use crate::handler::subscriber::{Handled, Policy};
use crate::handler::tx::Tx;
use crate::handler::tx::untyped::UntypedEvent;

/// The result of running a [`Mode::Claim`] subscriber in a transaction of the runtime, which therefore rolls back.
#[derive(Debug, thiserror::Error)]
#[error("only the program can commit this delivery; redrive it")]
pub(crate) struct ProgramCommits;

struct Remote {
    subscriber: RemoteSubscriber,
    permits: Semaphore,
}

/// One attempt at a delivery.
struct Request {
    remote: Arc<Remote>,
    metadata: Metadata,
    data: Box<RawValue>,
    attempt: u32,
}

struct Claiming(Arc<Request>);

struct Replying {
    request: Request,
    result: Option<String>,
}

impl Registry {
    pub(crate) fn add_remote(&mut self, subscriber: RemoteSubscriber) {
        let permits = Semaphore::new(subscriber.concurrency.get().min(Semaphore::MAX_PERMITS));
        self.push(Arc::new(Remote { subscriber, permits }));
    }
}

impl ErasedSubscriber for Remote {
    fn declaration(&self) -> Declaration {
        Declaration::untyped(self.subscriber.name, self.subscriber.event, self.subscriber.older_majors)
    }

    fn policy(&self) -> Policy {
        let policy = self.subscriber.policy;
        Policy { timeout: policy.timeout.saturating_add(RECORD_WITHIN), ..policy }
    }

    fn prepare(self: Arc<Self>, incoming: &Incoming, attempt: u32) -> Result<Box<dyn Prepared>, DecodeError> {
        let metadata = incoming.metadata().map_err(Clone::clone)?.clone();
        let RemoteSubscriber { event, older_majors, mode, .. } = self.subscriber;
        let major = metadata.event_type.major;
        if !metadata.event_type.same_fact(event) {
            return Err(DecodeError::UnexpectedType { got: metadata.event_type, expected: event.clone() });
        } else if major > event.major {
            return Err(DecodeError::NewerMajor { got: major, known: event.major });
        } else if major < event.major && !older_majors.contains(&major) {
            return Err(DecodeError::NoLift { from: major });
        }
        let data = incoming.raw().data();
        envelope::profile::check(&data)?;
        let data = serde_json::from_slice(&data).map_err(|error| DecodeError::BadBody(error.to_string()))?;
        let request = Request { remote: self, metadata, data, attempt };
        Ok(match mode {
            Mode::Claim => Box::new(Claiming(Arc::new(request))),
            Mode::Reply => Box::new(Replying { request, result: None }),
        })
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

    fn probe(&self) -> BoxFuture<'_, Result<(), Outage>> {
        let RemoteSubscriber { name, transport, .. } = &self.subscriber;
        Box::pin(async move { transport.probe().await.map_err(|error| Outage(format!("{name}: {error:#}"))) })
    }
}

impl Request {
    async fn send(&self, key: Uuid, ticket: Option<&str>) -> Result<Vec<RepliedEvent>, Failure> {
        let RemoteSubscriber { transport, policy: Policy { timeout, .. }, .. } = self.subscriber();
        let event = cloud_event::encode(&self.metadata, &self.data, self.attempt, ticket)?;
        let replied = tokio::time::timeout(*timeout, transport.send(key, event)).await;
        replied.map_err(|_| anyhow!("the program took longer than {timeout:?}"))?
    }

    fn validated(&self, replied: &[RepliedEvent]) -> Result<Vec<UntypedEvent>, Failure> {
        let numbered = |(index, event)| self.event(event).with_context(|| format!("event {index} of the reply"));
        (1_usize..).zip(replied).map(numbered).collect::<anyhow::Result<_>>().or_reject()
    }

    fn event(&self, replied: &RepliedEvent) -> anyhow::Result<UntypedEvent> {
        let RepliedEvent { event_type: name, subject, dataschema, data } = replied;
        let declared = self.subscriber().publishes.iter().find(|declared| declared.to_string() == *name);
        let event_type = declared.with_context(|| format!("`{name:.80}` is not in the subscriber's `publishes`"))?;
        let key = subject.as_ref().unwrap_or(&self.metadata.key).clone();
        let is_plain = key.bytes().all(|byte| byte.is_ascii_graphic() && !b"%\"".contains(&byte));
        ensure!(
            is_plain && (1..=128).contains(&key.len()),
            "`subject` must be 1 to 128 visible ASCII characters without % and \""
        );
        let prefix = format!("urn:mesh:schema:{}:{}:", event_type.fact(), event_type.major);
        let revision = dataschema.as_ref().map_or(Some(1), |id| id.strip_prefix(&prefix)?.parse().ok());
        let revision = revision.with_context(|| format!("`dataschema` must be {prefix}<revision>"))?;
        Ok(UntypedEvent { event_type: event_type.clone(), revision, key, body: envelope::encode_body(data)? })
    }
}

impl RemoteClaim for Request {
    fn subscriber(&self) -> &RemoteSubscriber {
        &self.remote.subscriber
    }

    fn post<'a>(&'a self, key: Uuid, ticket: &'a str) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move { self.send(key, Some(ticket)).await.map(drop) })
    }
}

impl Prepared for Claiming {
    fn run<'a>(self: Box<Self>, _: &'a mut Tx) -> BoxFuture<'a, Result<Handled, Failure>> {
        Box::pin(async { Err(Failure::Reject(ProgramCommits.into())) })
    }

    fn remote_claim(&self) -> Option<Arc<dyn RemoteClaim>> {
        Some(self.0.clone())
    }
}

impl PreparedCall for Replying {
    fn call(&mut self, call: Call) -> BoxFuture<'_, Result<String, Failure>> {
        Box::pin(async move {
            let replied = self.request.send(call.key, None).await?;
            // A stored reply is final, so an invalid one would outlive the program's fix.
            self.request.validated(&replied)?;
            Ok(serde_json::to_string(&replied)?)
        })
    }

    fn answer(&mut self, result: String) {
        self.result = Some(result);
    }

    fn is_sandboxed(&self) -> bool {
        self.request.subscriber().is_sandboxed
    }
}

impl Prepared for Replying {
    fn run<'a>(self: Box<Self>, tx: &'a mut Tx) -> BoxFuture<'a, Result<Handled, Failure>> {
        Box::pin(async move {
            let replied: Vec<RepliedEvent> = super::calling::stored_result(self.result)?;
            for event in self.request.validated(&replied)? {
                tx.publish_untyped(event)?;
            }
            Ok(Handled::Effect)
        })
    }

    fn outside_call(&mut self) -> Option<&mut dyn PreparedCall> {
        Some(self)
    }
}
