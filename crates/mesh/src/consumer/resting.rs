//! Pauses pulling while this process cannot reach its database, and leaves its messages to a replica that can.

use super::durable::verify;
use super::pulling::Pull;
use super::{Consumer, HAND_BACK_DELAY};
use crate::delivery::Inbox;

impl<I: Inbox> Consumer<I> {
    /// While the database is unavailable, pauses pulling and returns queued messages if another replica is pulling.
    pub(super) async fn follow_database(&mut self) {
        // A replica with a share of the buckets gives that up instead.
        if self.replica.is_some() || !self.delivery.context.links.is_unavailable() {
            return;
        }
        if !self.is_paused {
            tracing::warn!("no more events are pulled until the database is back");
            self.finish_pull().await;
            self.is_paused = true;
        }
        if self.is_another_replica_pulling().await {
            if let Pull::Open(puller) = &self.pull {
                puller.release().await;
            }
            for pending in self.lanes.drain() {
                pending.hand_back(HAND_BACK_DELAY).await;
            }
        }
    }

    /// A redelivery counts as an attempt, so if the database is unavailable to all replicas, each keeps its messages.
    async fn is_another_replica_pulling(&self) -> bool {
        self.broker.events().is_connected()
            && verify(&self.broker.connection(), self.name, &self.registry)
                .await
                .is_ok_and(|durable| durable.cached_info().num_waiting > 0)
    }
}
