//! A [`CallSubscriber`] with its types erased. Its result passes through JSON, in production as in a replay.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use anyhow::anyhow;
use envelope::DecodeError;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use serde::de::DeserializeOwned;

use super::Incoming;
use super::execution::panic_error;
use super::give_up::Limits;
use super::registry::{Declaration, ErasedSubscriber, Prepared, PreparedCall, Registry, Runs, received};
use crate::base::patience::HandlerTimeout;
use crate::handler::call::{Call, CallSubscriber, GaveUp};
use crate::handler::failure::{Failure, OrReject};
use crate::handler::kind::HandlerKind;
use crate::handler::options::Options;
use crate::handler::subscriber::{Handled, Received};
use crate::handler::tx::Tx;

struct Calling<S> {
    subscriber: S,
    declaration: Declaration,
}

struct PendingCall<S: CallSubscriber> {
    calling: Arc<Calling<S>>,
    received: Received<S::Event>,
    result: Option<String>,
    gave_up: Option<GaveUp>,
}

impl Registry {
    pub(crate) fn add_call<S: CallSubscriber>(&mut self, subscriber: S) {
        let declaration = Declaration::of::<S::Event>(S::NAME, HandlerKind::Call, S::PUBLISHES);
        self.push(Arc::new(Calling { declaration: declaration.with_permits(subscriber.concurrency()), subscriber }));
    }
}

impl<S: CallSubscriber> ErasedSubscriber for Calling<S> {
    fn declaration(&self) -> &Declaration {
        &self.declaration
    }

    fn options(&self) -> Options {
        Options::of_call(&self.subscriber)
    }

    fn prepare(self: Arc<Self>, incoming: &Incoming, attempt: u32) -> Result<Box<dyn Prepared>, DecodeError> {
        Ok(Box::new(PendingCall { calling: self, received: received(incoming, attempt)?, result: None, gave_up: None }))
    }

    fn probe(&self) -> BoxFuture<'_, anyhow::Result<()>> {
        Box::pin(self.subscriber.probe())
    }
}

impl<S: CallSubscriber> PreparedCall for PendingCall<S> {
    fn call(&mut self, call: Call) -> BoxFuture<'_, Result<String, Failure>> {
        Box::pin(async move {
            let subscriber = &self.calling.subscriber;
            let timeout = subscriber.policy().timeout;
            let limit = HandlerTimeout::new(timeout);
            // A panic is a failed attempt like any other: its message is stored, and it may make the call give up.
            let calling = AssertUnwindSafe(subscriber.call(call, &self.received)).catch_unwind();
            let output = limit.wait_for(limit.attach(calling)).await;
            let output = output.ok_or_else(|| anyhow!("the call took longer than {timeout:?}"))?;
            let output = output.map_err(|panic| panic_error(&*panic))??;
            let json = serde_json::to_string(&output);
            json.map_err(|error| anyhow!("the result of the call cannot be written as JSON: {error}")).or_reject()
        })
    }

    fn has_recording_handler(&self) -> bool {
        true
    }

    fn answer(&mut self, result: String) {
        self.result = Some(result);
    }

    fn limits(&self) -> Option<Limits> {
        Limits::of(self.calling.options())
    }

    fn give_up(&mut self, gave_up: GaveUp) {
        self.gave_up = Some(gave_up);
    }
}

impl<S: CallSubscriber> Prepared for PendingCall<S> {
    fn run<'a>(self: Box<Self>, tx: &'a mut Tx) -> BoxFuture<'a, Result<Handled, Failure>> {
        Box::pin(async move {
            if let Some(gave_up) = self.gave_up {
                tx.repeat.gave_up = Some(gave_up.error.clone());
                return self.calling.subscriber.give_up(tx, self.received, gave_up).await;
            }
            let output = stored_result(self.result.as_deref())?;
            let recorded = self.calling.subscriber.record(tx, self.received, output).await;
            recorded.map_err(|failure| failure.given(self.result.as_deref().unwrap_or_default()))
        })
    }

    fn runs(&mut self) -> Runs<'_> {
        Runs::AfterCall(self)
    }
}

pub(crate) fn stored_result<T: DeserializeOwned>(result: Option<&str>) -> Result<T, Failure> {
    // A dead letter prevented the call, but has since been removed. The next attempt makes the call.
    let result = result.ok_or_else(|| Failure::Conflict(anyhow!("the call has not been made yet")))?;
    serde_json::from_str(result)
        .map_err(|error| anyhow!("the stored result of the call cannot be read: {error}"))
        .or_reject()
}
