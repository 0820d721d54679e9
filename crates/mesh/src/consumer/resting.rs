//! A process that cannot reach its database stops pulling, and leaves its messages to a replica that can.

use super::durable::verify;
use super::pulling::Pull;
use super::{Consumer, HAND_BACK_DELAY};
use crate::delivery::Inbox;

impl<I: Inbox> Consumer<I> {
    /// Begins to rest, or goes on with it.
    pub(super) async fn follow_database(&mut self) {
        if !self.delivery.context.links.is_away() {
            return;
        }
        if !self.is_resting {
            tracing::warn!("no more events are pulled until the database is back");
            self.finish_pull().await;
            self.is_resting = true;
        }
        if self.is_anybody_pulling().await {
            if let Pull::Open(puller) = &self.pull {
                puller.release().await;
            }
            for pending in self.lanes.drain() {
                pending.hand_back(HAND_BACK_DELAY).await;
            }
        }
    }

    /// A redelivery counts as an attempt. So where the database is away for all replicas, each keeps what it has.
    async fn is_anybody_pulling(&self) -> bool {
        self.broker.events().is_connected()
            && verify(&self.broker.connection(), self.name, &self.registry)
                .await
                .is_ok_and(|durable| durable.cached_info().num_waiting > 0)
    }
}
