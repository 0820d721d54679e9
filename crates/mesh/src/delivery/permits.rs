//! Limits the requests that a subscriber has in flight, and the connections that it holds. Its timeout begins after these waits.

use std::time::Duration;

use tokio::sync::SemaphorePermit;

use super::{Delivery, ErasedSubscriber, Inbox, Incoming};
use crate::base::connections::Held;

/// The delay before the store is asked again after an outage.
const ASK_AGAIN: Duration = Duration::from_secs(1);

/// Lets one delivery or list run, until it is dropped.
pub(super) struct Permit<'a> {
    _request: Option<SemaphorePermit<'a>>,
    _connection: Option<Held>,
}

impl<I: Inbox> Delivery<I> {
    /// Waits until a subscriber that makes requests may make another. Returns `None` if the process stops first.
    pub(super) async fn permit<'a>(
        &self,
        subscriber: &'a dyn ErasedSubscriber<I::Context>,
        retried: Option<&Incoming>,
    ) -> Option<Permit<'a>> {
        let request = self.call_permit(subscriber, retried).await?;
        if let Some(health) = subscriber.library().and_then(|library| library.endpoint.program.health()) {
            self.soft.run_until_cancelled(health.latest()).await?;
            self.context.connections.follow_library(health.pool());
        }
        let connection = match subscriber.kind().is_transaction_of_library() {
            true => Some(self.connection(subscriber.name()).await?),
            false => None,
        };
        Some(Permit { _request: request, _connection: connection })
    }

    /// Like [`Delivery::permit`] for a dead letter. No worker has taken a connection for it.
    pub(super) async fn permit_of_letter<'a>(
        &self,
        subscriber: &'a dyn ErasedSubscriber<I::Context>,
        incoming: &Incoming,
    ) -> Option<Permit<'a>> {
        if !subscriber.kind().is_transaction_in_rust() {
            return self.permit(subscriber, Some(incoming)).await;
        }
        Some(Permit { _request: None, _connection: Some(self.connection(subscriber.name()).await?) })
    }

    async fn connection(&self, subscriber: &'static str) -> Option<Held> {
        self.soft.run_until_cancelled(self.context.connections.take(subscriber)).await?
    }

    /// Waits for a call permit, if the subscriber makes calls. Returns `None` if the process stops first.
    ///
    /// `retried` is the delivery, unless this is its first attempt. If its time limit passes, it goes on without a permit. It will
    /// only give up, and all permits may be held by calls that hang.
    async fn call_permit<'a>(
        &self,
        subscriber: &'a dyn ErasedSubscriber<I::Context>,
        retried: Option<&Incoming>,
    ) -> Option<Option<SemaphorePermit<'a>>> {
        let Some(permits) = subscriber.call_permits() else { return Some(None) };
        let limit = retried.zip(subscriber.time_limit());
        tokio::select! {
            biased;
            () = self.soft.cancelled() => None,
            permit = permits.acquire() => Some(permit.ok()),
            () = self.until_no_call_is_left(subscriber.name(), limit) => Some(None),
        }
    }

    /// The store's clock decides whether a call gives up, so it is asked again after each wait.
    async fn until_no_call_is_left(&self, subscriber: &str, limit: Option<(&Incoming, Duration)>) {
        while let Some((incoming, limit)) = limit {
            match self.inbox.call_time_left(incoming.id(), subscriber, limit).await {
                Ok(Some(Duration::ZERO)) => return,
                Ok(Some(left)) => tokio::time::sleep(left).await,
                Ok(None) => break,
                Err(_) => tokio::time::sleep(ASK_AGAIN).await,
            }
        }
        std::future::pending::<()>().await;
    }
}
