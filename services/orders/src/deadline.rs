//! Timers that cancel and count the orders whose flow has missed its deadline.

use std::collections::HashSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::anyhow;
use events::OrderCancelled;
use mesh::prelude::*;
use mesh::telemetry::metrics;
use mesh::{Cause, Verdict};
use uuid::Uuid;

use crate::domain::Input;
use crate::settlement::{COMPENSATION, Settlement, settle};
use crate::store::{self, OverdueFlow};

/// Cancels the order of one overdue flow per tick.
#[derive(Debug, Default)]
pub struct OrderDeadline(Mutex<Failed>);

/// Orders whose cancellation failed. They are skipped for a while, so that one that always fails cannot block the others.
#[derive(Debug, Default)]
struct Failed {
    orders: HashSet<Uuid>,
    /// The number of idle ticks since the first failure.
    rests: u32,
}

/// Failed orders are retried after this many idle ticks.
const RESTS: u32 = 60;

impl Timer for OrderDeadline {
    const NAME: &'static str = "order-deadline";
    const PUBLISHES: Publishes = publishes![OrderCancelled];

    async fn tick(&self, tx: &mut Tx) -> Result<Progress, Failure> {
        let failed: Vec<Uuid> = self.failed().orders.iter().copied().collect();
        let Some(flow) = store::lock_overdue(&mut *tx, &failed).await? else {
            self.failed().rest();
            return Ok(Progress::Idle);
        };
        let ended = end(tx, &flow).await;
        if ended.is_err() {
            self.failed().orders.insert(flow.order_id);
        }
        ended.map(|()| Progress::More)
    }
}

impl OrderDeadline {
    fn failed(&self) -> MutexGuard<'_, Failed> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Failed {
    fn rest(&mut self) {
        self.rests += u32::from(!self.orders.is_empty());
        if self.rests >= RESTS {
            *self = Self::default();
        }
    }
}

/// Cancels the order of an overdue flow, unless the order has already ended.
pub(crate) async fn end(tx: &mut Tx, flow: &OverdueFlow) -> Result<(), Failure> {
    let OverdueFlow { order_id, created_event_id } = *flow;
    // The flow's root is the `OrderCreated` event, and its correlation id is the order id.
    tx.continue_flow(Cause { event_id: created_event_id, correlation_id: order_id, hops: 0 });
    let verdict = match settle(tx, order_id, Input::Deadline).await? {
        Settlement::Cancelled(_) => {
            tx.compensates(COMPENSATION);
            Verdict::Compensated(COMPENSATION)
        }
        Settlement::Kept(order, kept) => {
            store::close_flow(&mut *tx, &order).await?;
            Verdict::NoEffect(kept.as_str())
        }
        Settlement::Confirmed | Settlement::Unknown(_) => {
            return Err(Failure::Retry(anyhow!("the deadline of order {order_id} had an impossible outcome")));
        }
    };
    count(order_id, &verdict);
    Ok(())
}

/// Counts and logs the verdict. A deadline that fires after the order has ended counts as having no effect, as an event would.
fn count(order_id: Uuid, verdict: &Verdict) {
    metrics::verdict(verdict.label(), OrderDeadline::NAME);
    tracing::info!(flow = %order_id, verdict = verdict.label(), detail = verdict.detail(), "the deadline has passed");
}

/// Measures how many flows are past their deadline and still open.
#[derive(Debug)]
pub struct WatchOverdueFlows;

impl Timer for WatchOverdueFlows {
    const NAME: &'static str = "watch-overdue-flows";

    async fn tick(&self, tx: &mut Tx) -> Result<Progress, Failure> {
        let overdue = store::count_overdue(&mut *tx).await?;
        metrics::stuck_flows(u64::try_from(overdue).unwrap_or(0));
        Ok(Progress::Idle)
    }
}

#[cfg(test)]
mod tests;
