//! Follows up on the deliveries that a comparison left to the consumer.
//!
//! JetStream reports how many messages above a consumer's floor are in flight, but not which. In that count, a delivery that is
//! committed but not yet acknowledged can mask one that was acknowledged and then lost. The floor decides: a delivery below it
//! that is not in the inbox is lost. Until then the checkpoint records the range, so that it survives a crash.

use super::checkpoint::Checkpoint;
use super::compare::deliver_in_order;
use super::record::{self, Record};
use super::sent::Fence;
use super::survey::shows_loss;
use super::{Recovery, RecoveryError};
use crate::handler::tx::Worker;
use crate::nats::stream::StreamState;
use crate::postgres::task_lease::{self, Task};

impl Recovery {
    /// Redoes the deliveries that the floor has shown to be lost, and returns the next checkpoint. `None` while another replica
    /// does so.
    pub(super) async fn confirm(
        &self,
        record: &Record,
        state: &StreamState,
    ) -> Result<Option<Checkpoint>, RecoveryError> {
        let subscribers = self.subscribers().await?;
        let mut next = Checkpoint::of(state, &subscribers.registry);
        let last = record.checkpoint.as_ref().filter(|last| last.same_consumer(state).is_some());
        let Some((confirmed, until)) = last.and_then(|last| Some((last.acknowledged, last.unconfirmed?))) else {
            return Ok(Some(next));
        };
        next.unconfirmed = (next.acknowledged < until).then_some(until);
        let missed = self.surveyor(&subscribers).missed(state, confirmed + 1, until.min(next.acknowledged)).await?;
        let Some(first) = missed.first() else { return Ok(Some(next)) };
        let Some(lease) = task_lease::hold(&self.pool, Task::Recovery, self.context.instance).await? else {
            return Ok(None);
        };
        let incarnation = &record.incarnation;
        if record.checkpoint.as_ref().is_some_and(|last| missed.iter().any(|missed| shows_loss(missed, last))) {
            tracing::warn!(
                deliveries = missed.len(),
                "deliveries that seemed in flight were lost; they are redone now"
            );
            // The service keeps running, so the rollback is recorded as recovered. An already recorded one keeps its counts.
            if record.rollback.is_none() || !record.is_recent {
                self.notice(incarnation, 0, missed.len()).await?;
            }
            record::verify(&self.pool, incarnation).await?;
        }
        if self.stream.is_consumed_externally() {
            next = self.rewind(incarnation, state, first).await?;
        } else {
            let fence = Fence { lease, incarnation: incarnation.clone(), stream_created: state.created };
            deliver_in_order(&self.redoer(&subscribers, Worker::Runtime, fence), missed).await?;
        }
        task_lease::resign(&self.pool, Task::Recovery, self.context.instance).await?;
        Ok(Some(next))
    }
}
