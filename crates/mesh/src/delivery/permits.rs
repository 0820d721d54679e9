//! Limits the requests that a subscriber has in flight.

use std::time::Duration;

use tokio::sync::SemaphorePermit;

use super::{Delivery, ErasedSubscriber, Inbox, Incoming};

/// The delay before the store is asked again after an outage.
const ASK_AGAIN: Duration = Duration::from_secs(1);

impl<I: Inbox> Delivery<I> {
    /// Waits for a call permit, if the subscriber makes calls. Returns `None` if the process stops first.
    ///
    /// `retried` is the delivery, unless this is its first attempt. If its time limit passes, it goes on without a permit. It will
    /// only give up, and all permits may be held by calls that hang.
    pub(super) async fn call_permit<'a>(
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
