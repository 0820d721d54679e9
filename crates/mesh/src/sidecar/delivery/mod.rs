//! A [`RemoteSubscriber`] as the delivery path sees it.
//!
//! Every program gets the same event, under the same options. Only the requests differ, which [`library`] and [`webhook`] make.

pub(crate) mod cloud_event;
mod event;
mod library;
pub(crate) mod readiness;
mod reply;
mod steps;
mod webhook;

use std::sync::Arc;

use envelope::DecodeError;
use futures_util::future::BoxFuture;

use crate::delivery::Incoming;
use crate::delivery::registry::{Declaration, ErasedSubscriber, LibraryRoute, Prepared, Registry};
use crate::handler::options::Options;
use crate::sidecar::handler::RemoteSubscriber;
use event::RemoteEvent;

pub(crate) use webhook::EventsInReply;

struct Remote {
    subscriber: Arc<RemoteSubscriber>,
    declaration: Declaration,
    /// Makes one attempt at a delivery, in the protocol that the program speaks.
    attempt: Box<dyn Fn(RemoteEvent) -> Box<dyn Prepared> + Send + Sync>,
}

impl Registry {
    fn push_remote(
        &mut self,
        subscriber: Arc<RemoteSubscriber>,
        library: Option<LibraryRoute>,
        attempt: impl Fn(RemoteEvent) -> Box<dyn Prepared> + Send + Sync + 'static,
    ) {
        let RemoteSubscriber { name, kind, event, older_majors, options, .. } = *subscriber;
        let mut declaration =
            Declaration::new(name, kind, event.clone(), older_majors.to_vec()).with_permits(options.concurrency);
        declaration.library = library;
        self.push(Arc::new(Remote { subscriber, declaration, attempt: Box::new(attempt) }));
    }
}

impl ErasedSubscriber for Remote {
    fn declaration(&self) -> &Declaration {
        &self.declaration
    }

    fn options(&self) -> Options {
        self.subscriber.options
    }

    fn prepare(self: Arc<Self>, incoming: &Incoming, attempt: u32) -> Result<Box<dyn Prepared>, DecodeError> {
        RemoteEvent::read(&self.subscriber, incoming, attempt).map(&self.attempt)
    }

    fn probe(&self) -> BoxFuture<'_, anyhow::Result<()>> {
        self.subscriber.transport.probe()
    }
}
