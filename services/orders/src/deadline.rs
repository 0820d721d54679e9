//! What time makes due: flows that did not end in time.

use std::collections::HashSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::anyhow;
use events::OrderCancelled;
use mesh::telemetry::metrics;
use mesh::{Cause, Failure, Progress, Publishes, Timer, Tx, Verdict, publishes};
use uuid::Uuid;

use crate::domain::Input;
use crate::settlement::{COMPENSATION, Settlement, settle};
use crate::store::{self, OverdueFlow};

/// Cancels the order of one overdue flow per tick.
#[derive(Debug, Default)]
pub struct OrderDeadline(Mutex<Failed>);

/// Orders that could not be cancelled. They are passed over for a while: those that never can be would hold up all others.
#[derive(Debug, Default)]
struct Failed {
    orders: HashSet<Uuid>,
    /// How often nothing else was overdue since the first of them.
    rests: u32,
}

/// After so many of them, failed orders have another try.
const RESTS: u32 = 60;

impl Timer for OrderDeadline {
    const NAME: &'static str = "order-deadline";
    const PUBLISHES: Publishes = publishes![OrderCancelled];

    async fn tick(&self, tx: &mut Tx) -> Result<Progress, Failure> {
        let failed: Vec<Uuid> = self.failed().orders.iter().copied().collect();
        let Some(flow) = store::lock_overdue(tx, &failed).await? else {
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

/// Cancels the order of a flow, unless it has ended.
pub(crate) async fn end(tx: &mut Tx, flow: &OverdueFlow) -> Result<(), Failure> {
    let OverdueFlow { order_id, created_event_id } = *flow;
    // The root of the flow is the fact that created the order, and the flow is named by its order.
    tx.continue_flow(Cause { event_id: created_event_id, correlation_id: order_id, hops: 0 });
    let verdict = match settle(tx, order_id, Input::Deadline).await? {
        Settlement::Cancelled(_) => {
            tx.compensates(COMPENSATION);
            Verdict::Compensated(COMPENSATION)
        }
        Settlement::Kept(order, kept) => {
            store::close_flow(tx, &order).await?;
            Verdict::NoEffect(kept.as_str())
        }
        Settlement::Confirmed | Settlement::Unknown(_) => {
            return Err(Failure::Retry(anyhow!("the deadline of order {order_id} had an impossible outcome")));
        }
    };
    count(order_id, &verdict);
    Ok(())
}

/// A deadline that came too late is counted by itself, like a fact that changed nothing.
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
        let overdue = store::count_overdue(tx).await?;
        metrics::stuck_flows(u64::try_from(overdue).unwrap_or(0));
        Ok(Progress::Idle)
    }
}

#[cfg(test)]
mod tests;
