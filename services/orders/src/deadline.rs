//! The upkeep of deadlines. `place-order` schedules each as the event `OrderOverdue`.

use events::{OrderCancelled, OrderOverdue};
use sagamesh::prelude::*;
use sagamesh::telemetry::metrics;

use crate::store;

/// Schedules the deadlines of the open orders that 0.5.0 or earlier has stored, and counts the orders that are overdue.
///
/// A migration would miss the orders that the older build takes during a rollout, or after a rollback.
#[derive(Debug)]
pub struct OrderDeadline;

impl Timer for OrderDeadline {
    const NAME: &'static str = "order-deadline";
    /// Stored captures have the cancellations that this timer published in those releases.
    const PUBLISHES: Publishes = publishes![OrderOverdue, OrderCancelled];

    async fn tick(&self, tx: &mut Tx) -> Result<Progress, Failure> {
        if let Some((order_id, deadline)) = store::take_unscheduled(&mut *tx).await? {
            tx.schedule(&OrderOverdue { order_id }, deadline).await?;
            return Ok(Progress::More);
        }
        metrics::stuck_flows(store::count_overdue(&mut *tx).await?.unsigned_abs());
        Ok(Progress::Idle)
    }
}

#[cfg(test)]
mod tests;
