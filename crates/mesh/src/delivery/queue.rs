//! Parks a backlog that fills the acknowledgement window, though nothing has failed.
//!
//! By default, other parked deliveries hold back their key for their own subscriber only. These are *queued*: they hold it back
//! for every subscriber, as their lane did, so that a busy key keeps its order across subscribers.

use std::time::Duration;

use envelope::HOPS_MAX;

use super::pacing::bounded;
use super::{Delivery, Inbox, Incoming, Outage, ParkReason, Verdict, Waiting};

impl<I: Inbox> Delivery<I> {
    /// Whether the delivery may be parked without the checks of an attempt. A timed-out handler that is still running holds
    /// its claim, so parking would block until it ends.
    pub(crate) fn may_queue(&self, subscriber: &'static str, incoming: &Incoming) -> bool {
        incoming.metadata().is_ok_and(|metadata| metadata.hops <= HOPS_MAX)
            && !self.context.history.held().keys.contains(incoming.key())
            && !self.is_running(incoming, subscriber)
    }

    /// Parks all of the deliveries or none. Those of one key must be in stream order.
    pub(crate) async fn queue(&self, waiting: &[Waiting]) -> Result<Vec<Verdict>, Outage> {
        // In a task, so that nothing cancels the transaction.
        let task = tokio::spawn(self.inbox.clone().queue(waiting.to_vec()));
        let are_new = bounded(async { task.await.map_err(|panicked| Outage(panicked.to_string()))? }).await?;
        self.pacing.released.notify_one();
        let parked = Verdict::Parked(ParkReason::Retrying(Duration::ZERO));
        Ok(are_new.into_iter().map(|is_new| if is_new { parked.clone() } else { Verdict::Duplicate }).collect())
    }
}
