//! The only code path that ends an order: lock it, decide, store the result and publish the event.

use anyhow::anyhow;
use events::{OrderCancelled, OrderConfirmed, OrderOverdue};
use sagamesh::{Failure, Handled, Tx};
use uuid::Uuid;

use crate::domain::{Decision, Input, Kept, Order, Status, on};
use crate::store;

/// The name under which a cancellation is counted as a compensation.
pub(crate) const COMPENSATION: &str = "cancel";

/// The result of applying an input to an order.
#[derive(Debug)]
pub(crate) enum Settlement {
    /// The order is confirmed now.
    Confirmed,
    /// The order is cancelled now.
    Cancelled(Order),
    /// The order had already ended and is unchanged.
    Kept(Order, Kept),
    /// There is no such order.
    Unknown(Uuid),
}

/// Applies `input` to an order, as decided by [`on`].
pub(crate) async fn settle(tx: &mut Tx, order_id: Uuid, input: Input) -> anyhow::Result<Settlement> {
    let order = store::lock(&mut *tx, order_id).await?;
    let decision = on(order.as_ref().map(|order| &order.status), input);
    let time = tx.original_time();
    match (order, decision) {
        (Some(order), Decision::Confirm) => {
            store::settle_at(&mut *tx, order, Status::Confirmed, time).await?;
            tx.cancel_scheduled::<OrderOverdue>(&order_id.to_string()).await?;
            tx.publish(&OrderConfirmed { order_id })?;
            Ok(Settlement::Confirmed)
        }
        (Some(order), Decision::Cancel(reason)) => {
            let order = store::settle_at(&mut *tx, order, Status::Cancelled(reason.clone()), time).await?;
            tx.cancel_scheduled::<OrderOverdue>(&order_id.to_string()).await?;
            tx.publish(&OrderCancelled { order_id, reason })?;
            Ok(Settlement::Cancelled(order))
        }
        (Some(order), Decision::Keep(kept)) => Ok(Settlement::Kept(order, kept)),
        (None, _) | (Some(_), Decision::Unknown) => Ok(Settlement::Unknown(order_id)),
    }
}

/// Applies a consumed event to an order and maps the result to the handler's outcome.
pub(crate) async fn apply(tx: &mut Tx, order_id: Uuid, input: Input) -> Result<Handled, Failure> {
    match settle(tx, order_id, input).await? {
        Settlement::Confirmed => Ok(Handled::Effect),
        Settlement::Cancelled(_) => Ok(Handled::Compensated(COMPENSATION)),
        Settlement::Kept(_, kept) => Ok(Handled::NoEffect(kept.as_str())),
        // The database may be recovering from a rollback, so retry. If the order never appears, the attempts run out.
        Settlement::Unknown(order_id) => Err(Failure::Retry(anyhow!("there is no order {order_id}"))),
    }
}
