//! Schedules events for later, and cancels them.

use envelope::{Event, EventType, ids};
use futures_util::future::BoxFuture;
use time::OffsetDateTime;
use uuid::Uuid;

use super::Tx;
use super::origin::{Lineage, Origin};
use crate::base::context::ServiceContext;
use crate::outbox::PublishError;
use crate::outbox::joining::KeyRole;
use crate::outbox::schedule::{self, Due, Waiting};

/// Why an event was not written to the database.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OutboxError {
    /// The event itself is at fault, and a retry gives the same error.
    #[error("the event is refused")]
    Refused(#[from] PublishError),
    /// The statement failed, and with it the transaction.
    #[error("the event cannot be stored")]
    Database(#[from] sqlx::Error),
}

impl Tx {
    /// Schedules an event, if the transaction commits. Returns its id.
    ///
    /// `due` is a [`Duration`](std::time::Duration) from now or a point in time, both by the database's clock. One replica
    /// then publishes the event, as part of this flow. It takes its place in its key's order at that time, not now. When a lost
    /// transaction is redone, a duration counts from its [original time](Tx::original_time).
    ///
    /// The event is published within a second of its time, unless a transaction holds its key. A replay does not wait for it.
    ///
    /// A flow may recur this way without end: the count of [hops](envelope::HOPS_MAX) restarts after a delay above zero, and at a
    /// point in time that is later than the previous one among the event's causes. That time travels as `ce-duetime`, and may be
    /// in the past. Give a flow without end no deadline.
    ///
    /// # Examples
    /// ```
    /// use std::time::Duration;
    ///
    /// use sagamesh::{Failure, Tx};
    /// # #[derive(serde::Serialize, serde::Deserialize)]
    /// # struct HoldExpired { trip: String }
    /// # impl envelope::Event for HoldExpired {
    /// #     const DOMAIN: &'static str = "flights"; const NAME: &'static str = "hold_expired";
    /// #     const MAJOR: u16 = 1; const REVISION: u16 = 1;
    /// #     fn key(&self) -> String { self.trip.clone() }
    /// # }
    ///
    /// async fn extend_hold(tx: &mut Tx, trip: String) -> Result<(), Failure> {
    ///     tx.cancel_scheduled::<HoldExpired>(&trip).await?;
    ///     tx.schedule(&HoldExpired { trip }, Duration::from_secs(900)).await?;
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    /// [`OutboxError::Refused`] for what [`Tx::publish`] refuses.
    pub async fn schedule<E: Event>(&mut self, event: &E, due: impl Into<Due>) -> Result<Uuid, OutboxError> {
        let ordinal = self.told(&self.origin);
        let due = due.into();
        let mut origin = self.origin.clone();
        // Reserve the generated id for the request's first published event, and never name an unpublished event as a cause.
        if let Origin::Root { id, first: None, .. } = &mut origin {
            *id = ids::derive(*id, &self.emitter, ordinal);
        }
        let lineage =
            Lineage { origin: &origin, emitter: &self.emitter, ordinal, trace: self.trace.clone(), due: Some(due) };
        let (id, waiting) = stage(&self.context, event, &lineage)?;
        let due = self.counted_from_start(due);
        // Insert now instead of at the commit, so that a later cancellation in this transaction finds the row.
        self.scheduled.push((id, waiting.metadata.key.clone()));
        self.insert_scheduled(waiting, due).await?;
        self.keep(Vec::new(), self.origin.seed());
        Ok(id)
    }

    fn insert_scheduled(&mut self, waiting: Waiting, due: Due) -> BoxFuture<'_, sqlx::Result<()>> {
        Box::pin(async move { schedule::insert(self.connection().await?, waiting, due).await })
    }

    /// Counts a delay from the original time of a redo, or from a test's clock.
    pub(super) fn counted_from_start(&self, due: Due) -> Due {
        let start = self.original_time().map(|time| time.as_offset()).or_else(|| self.context.simulated_time.get());
        start.and_then(|start| counted_from(start, due)).unwrap_or(due)
    }

    /// Stages a transaction's only event as a scheduled one that is due. Recovery and replay then look for no handler to redo.
    #[cfg(feature = "cron")]
    pub(crate) fn publish_due<E: Event>(&mut self, event: &E, due: envelope::Timestamp) -> Result<(), PublishError> {
        let lineage =
            Lineage { origin: &self.origin, emitter: &self.emitter, ordinal: 0, trace: None, due: Some(due.into()) };
        let (_, staged) = self.stage(event, &lineage)?;
        self.keep(staged, self.origin.seed());
        Ok(())
    }

    /// Cancels the scheduled events of type `E` about `key`, if the transaction commits. Returns how many there were.
    ///
    /// An event is either cancelled or published, never both. After 0 it may be on its way, so its subscriber should check
    /// whether it still applies.
    ///
    /// # Errors
    /// When the database fails.
    pub async fn cancel_scheduled<E: Event>(&mut self, key: &str) -> sqlx::Result<u64> {
        self.cancel_of_type(&EventType::of::<E>(), key).await
    }

    pub(crate) fn cancel_of_type<'a>(
        &'a mut self,
        event_type: &'a EventType,
        key: &'a str,
    ) -> BoxFuture<'a, sqlx::Result<u64>> {
        Box::pin(async move { schedule::cancel(self.connection().await?, &event_type.qualified_name(), key).await })
    }
}

/// Converts a delay to a point in time. `None` if `due` already is one, or if the result overflows.
fn counted_from(start: OffsetDateTime, due: Due) -> Option<Due> {
    let Due::After(delay) = due else { return None };
    start.checked_add(delay.try_into().ok()?).map(Due::At)
}

/// Validates and encodes now, so that nothing can refuse the event when it is due.
pub(super) fn stage<E: Event>(
    context: &ServiceContext,
    event: &E,
    lineage: &Lineage<'_>,
) -> Result<(Uuid, Waiting), PublishError> {
    let metadata = Tx::metadata::<E>(context, event.key(), lineage)?;
    let joining = lineage.origin.joining(&metadata.key, KeyRole::of::<E>());
    let (id, versions) = Tx::versions(context, event, &metadata, &joining)?;
    Ok((id, Waiting { metadata, versions }))
}
