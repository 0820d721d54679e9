//! Compares a new incarnation of the database with the stream, redoes what it lost, and marks it as verified.

use std::collections::HashMap;

use futures_util::future::try_join_all;
use ordering::recovery::{Missed, redo};
use protocol::act::EMITTER;
use time::OffsetDateTime;

use super::checkpoint::Checkpoint;
use super::redo::Redoer;
use super::sent::Fence;
use super::subscribers::Subscribers;
use super::survey::Survey;
use super::{Recovery, RecoveryError, record};
use crate::base::history::Standing;
use crate::handler::tx::Worker;
use crate::nats::stream::{StreamError, StreamState};
use crate::postgres::task_lease::TaskLease;

impl Recovery {
    pub(super) async fn compare(
        &self,
        checkpoint: &Checkpoint,
        incarnation: &str,
        lease: TaskLease,
    ) -> Result<(), RecoveryError> {
        // The replica that had the lease before may have finished.
        let record = record::load(&self.pool).await?;
        if record.is_verified || record.incarnation != incarnation {
            return Ok(());
        }
        let subscribers = self.subscribers().await?;
        let surveyor = self.surveyor(&subscribers);
        let survey = surveyor.survey(checkpoint, record.is_restart).await?;
        if let Some(until) = survey.unchecked_until {
            self.mark_unchecked(incarnation, until).await?;
        }
        let is_rollback = survey.shows_loss || survey.unchecked_until.is_some() || record.is_recovering();
        if is_rollback && !record.is_recovering() {
            self.context.history.set(incarnation, Standing::Recovering);
            self.notice(incarnation, survey.lost.len(), survey.missed.len()).await?;
            self.report(&record::load(&self.pool).await?).await?;
        }
        // A failover may have lost deliveries that are indistinguishable from those in flight. A plain restart has lost none.
        if is_rollback || !record.is_restart {
            let fence = Fence { lease, incarnation: incarnation.to_owned(), stream_created: survey.state.created };
            let next = self.redo(&subscribers, survey, is_rollback, fence).await?;
            // A replica that had not yet noticed the rollback may have published more of the lost events.
            if surveyor.has_lost_after(next.last_sequence).await? {
                return Ok(());
            }
            record::write_checkpoint(&self.pool, incarnation, &next).await?;
        }
        record::verify(&self.pool, incarnation).await?;
        let verified = record::load(&self.pool).await?;
        match (verified.rollback.filter(|_| is_rollback), verified.unchecked) {
            (Some(rollback), Some(unchecked)) => {
                tracing::error!(%rollback, %unchecked, "the database is recovered in part");
            }
            (Some(rollback), None) => tracing::warn!(%rollback, "the database is recovered"),
            (None, _) => tracing::info!(is_failover = !record.is_restart, "the database has all that the stream shows"),
        }
        Ok(())
    }

    pub(super) async fn notice(&self, incarnation: &str, events: usize, deliveries: usize) -> sqlx::Result<()> {
        tracing::error!(
            events,
            deliveries,
            "the database has gone back in time; what it lost is redone from the stream"
        );
        record::notice(&self.pool, incarnation, events, deliveries).await
    }

    async fn mark_unchecked(&self, incarnation: &str, until: OffsetDateTime) -> sqlx::Result<()> {
        tracing::error!(%until, "changes from the database's checkpoint up to this time cannot be recovered from the stream");
        record::mark_unchecked(&self.pool, incarnation, until).await
    }

    /// Redoes the lost work, and returns the new checkpoint.
    async fn redo(
        &self,
        subscribers: &Subscribers<'_>,
        survey: Survey,
        is_rollback: bool,
        fence: Fence,
    ) -> Result<Checkpoint, RecoveryError> {
        let Survey { lost, mut missed, letters, is_rest_in_flight, unchecked_until, deleted, state, .. } = survey;
        let redoer = self.redoer(subscribers, Worker::Recovery, fence);
        if unchecked_until.is_some() {
            self.hold_stale_keys(&redoer, &deleted).await?;
        }
        let (of_acts, lost): (Vec<_>, Vec<_>) = lost.into_iter().partition(|event| event.emitter == EMITTER);
        let of_acts: Vec<u64> = of_acts.iter().map(|event| event.sequence).collect();
        redoer.acts.begin(redoer.events(&of_acts).await?).await?;
        let floor = state.consumer.map_or(0, |consumer| consumer.acknowledged);
        let mut next = Checkpoint::of(&state, &subscribers.registry);
        let unconfirmed = state.consumer.map(|consumer| consumer.delivered).filter(|_| !missed.is_empty());
        if self.stream.is_consumed_externally() {
            // Only the external program can redo its transactions, so their events are held until it does.
            redo(lost, Vec::new(), true, &redoer).await?;
            redoer.acts.finish().await?;
            return match missed.first().filter(|_| is_rollback) {
                Some(first) => self.rewind(&redoer.fence.incarnation, &state, first).await,
                None => Ok(Checkpoint { unconfirmed, ..next }),
            };
        }
        missed.extend(letters);
        let mut acknowledged = redo(lost, missed, is_rest_in_flight, &redoer).await?;
        let open = acknowledged.split_off(acknowledged.partition_point(|missed| missed.sequence <= floor));
        // The remaining deliveries may publish, so load the held keys first.
        self.report(&record::load(&self.pool).await?).await?;
        deliver_in_order(&redoer, acknowledged).await?;
        if is_rest_in_flight {
            record::presume_called(&self.pool, &open).await?;
            next.unconfirmed = unconfirmed;
        } else {
            // Some were acknowledged, but it is unknown which. Deliver them all now, ahead of later events of their keys.
            let count = if redoer.acts.is_waiting() { 1 } else { self.concurrency };
            let lanes: Vec<_> = lanes(open, count).into_iter().map(|lane| deliver_in_order(&redoer, lane)).collect();
            try_join_all(lanes).await?;
        }
        redoer.acts.finish().await?;
        Ok(next)
    }

    /// Rewinds an external program's consumer to its first lost delivery. Returns the new checkpoint.
    pub(super) async fn rewind(
        &self,
        incarnation: &str,
        state: &StreamState,
        first: &Missed,
    ) -> Result<Checkpoint, RecoveryError> {
        let next = Checkpoint::of(state, &self.registry);
        // A rewind discards the messages in flight, so it must not start beyond the acknowledgement floor.
        let sequence = first.sequence.min(next.acknowledged + 1);
        match self.stream.rewind(sequence).await {
            Ok(()) => {
                tracing::warn!(sequence, "the consumer was rewound, to deliver again what the database lost");
                Ok(Checkpoint { acknowledged: sequence - 1, ..next })
            }
            Err(error @ StreamError::Away(_)) => Err(error.into()),
            Err(error) => {
                tracing::error!(%error, sequence, "lost deliveries are not delivered again; run `meshctl streams rewind`");
                self.mark_unchecked(incarnation, self.context.clock.now().as_offset()).await?;
                Ok(next)
            }
        }
    }
}

pub(super) async fn deliver_in_order(redoer: &Redoer<'_>, deliveries: Vec<Missed>) -> Result<(), RecoveryError> {
    for missed in deliveries {
        redoer.deliver(&missed).await?;
    }
    Ok(())
}

/// Spreads deliveries over `count` lanes. Those of one key stay in one lane, in their order.
fn lanes(deliveries: Vec<Missed>, count: usize) -> Vec<Vec<Missed>> {
    let mut lanes = vec![Vec::new(); count.max(1)];
    let mut lane_of = HashMap::new();
    for missed in deliveries {
        let unused = lane_of.len() % lanes.len();
        lanes[*lane_of.entry(missed.key.clone()).or_insert(unused)].push(missed);
    }
    lanes
}
