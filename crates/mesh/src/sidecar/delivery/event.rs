//! An event on its way to another program.

use std::sync::Arc;

use envelope::{DecodeError, Metadata, TraceContext};
use futures_util::future::BoxFuture;
use serde_json::value::RawValue;

use super::cloud_event;
use crate::base::telemetry::trace;
use crate::delivery::Incoming;
use crate::delivery::registry::{Prepared, RemoteClaim, Runs};
use crate::handler::failure::Failure;
use crate::handler::subscriber::Handled;
use crate::handler::tx::Tx;
use crate::sidecar::handler::RemoteSubscriber;

/// The failure of a delivery that is run in a transaction of the runtime, although its program has to claim it.
pub(super) fn only_the_program_commits() -> Failure {
    Failure::Reject(anyhow::anyhow!("only the program can commit this delivery; redrive it"))
}

/// A delivery that the program claims and commits itself.
pub(super) struct Claiming(pub(super) Arc<dyn RemoteClaim>);

impl Prepared for Claiming {
    fn run<'a>(self: Box<Self>, _: &'a mut Tx) -> BoxFuture<'a, Result<Handled, Failure>> {
        Box::pin(async { Err(only_the_program_commits()) })
    }

    fn runs(&mut self) -> Runs<'_> {
        Runs::InProgram(Arc::clone(&self.0))
    }
}

/// An event in a version that the program reads, at one attempt.
pub(super) struct RemoteEvent {
    pub(super) metadata: Metadata,
    pub(super) data: Box<RawValue>,
    attempt: u32,
}

impl RemoteEvent {
    pub(super) fn read(subscriber: &RemoteSubscriber, incoming: &Incoming, attempt: u32) -> Result<Self, DecodeError> {
        let metadata = incoming.metadata().map_err(Clone::clone)?.clone();
        let RemoteSubscriber { event, older_majors, .. } = *subscriber;
        let major = metadata.event_type.major;
        if !metadata.event_type.same_event(event) {
            return Err(DecodeError::UnexpectedType { got: metadata.event_type, expected: event.clone() });
        } else if major > event.major {
            return Err(DecodeError::NewerMajor { got: major, known: event.major });
        } else if major < event.major && !older_majors.contains(&major) {
            return Err(DecodeError::NoLift { from: major });
        }
        let data = incoming.raw().data();
        envelope::profile::check(&data)?;
        let data = serde_json::from_slice(&data).map_err(|error| DecodeError::BadBody(error.to_string()))?;
        Ok(Self { metadata, data, attempt })
    }

    /// The trace that the program continues.
    pub(super) fn trace(&self) -> Option<TraceContext> {
        trace::current_context().or_else(|| self.metadata.trace.clone())
    }

    /// The CloudEvent, with the argument for the claim if the program makes one.
    pub(super) fn encode(&self, ticket: Option<&str>) -> serde_json::Result<String> {
        cloud_event::encode(&self.metadata, &self.data, self.trace(), self.attempt, ticket)
    }
}
