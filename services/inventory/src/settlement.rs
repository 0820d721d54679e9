//! The only code path that moves stock for an order: lock, decide, update the stock, record the reservation and publish the
//! event.

use envelope::Metadata;
use events::{FailureReason, InventoryFailed, InventoryReleased, InventoryReserved, Shortage};
use mesh::{Failure, Handled, Tx};
use uuid::Uuid;

use crate::domain::{Decision, Demand, Held, Input, Level, Refusal, Reservation, allocate, on};
use crate::store::{reservations, stock};

/// Applies a consumed event to an order's reservation, as decided by [`on`]. Published events name `cause` as their cause,
/// whether it was delivered alone or in a batch.
pub(crate) async fn apply(tx: &mut Tx, cause: &Metadata, order_id: Uuid, input: Input) -> Result<Handled, Failure> {
    let now = reservations::lock(&mut *tx, order_id).await?;
    let order = Order { cause, order_id, now: now.as_ref(), stock_seen: None };
    match on(order.now, &input) {
        Decision::Note(demand) => order.move_to(tx, &Reservation::Noted(demand)).await?,
        Decision::AwaitOrder => order.move_to(tx, &Reservation::Paid).await?,
        Decision::Reserve(demand) => reserve_or_fail(tx, order, demand).await?,
        Decision::Refuse => fail(tx, order, FailureReason::OrderCancelled, Vec::new()).await?,
        Decision::Release(held) => return release(tx, order, held).await,
        Decision::Block => order.move_to(tx, &Reservation::Cancelled).await?,
        Decision::BlockPaid => order.move_to(tx, &Reservation::CancelledPaid).await?,
        Decision::Keep(kept) => return Ok(Handled::NoEffect(kept.as_str())),
    }
    Ok(Handled::Effect)
}

/// An order whose reservation this transaction has locked.
#[derive(Clone, Copy)]
struct Order<'a> {
    cause: &'a Metadata,
    order_id: Uuid,
    now: Option<&'a Reservation>,
    stock_seen: Option<&'a [Level]>,
}

impl Order<'_> {
    async fn move_to(self, tx: &mut Tx, next: &Reservation) -> sqlx::Result<()> {
        match self.now {
            None => reservations::insert(&mut *tx, self.order_id, next).await,
            Some(now) => reservations::advance_by_stock(&mut *tx, self.order_id, now, next, self.stock_seen).await,
        }
    }
}

async fn reserve_or_fail(tx: &mut Tx, order: Order<'_>, demand: Demand) -> Result<(), Failure> {
    let kept = stock::lock_demanded(&mut *tx, &demand).await?;
    let levels: Vec<Level> = kept.iter().map(Level::from).collect();
    let order = Order { stock_seen: Some(&levels), ..order };
    if let Err(Refusal { reason, shortages }) = allocate(&demand, &kept) {
        return fail(tx, order, reason, shortages).await;
    }
    stock::reserve(&mut *tx, &demand).await?;
    let Order { cause, order_id, .. } = order;
    let reservation_id = tx.derive_id_for(cause, "reservation");
    tx.publish_for(cause, &InventoryReserved { order_id, reservation_id, lines: demand.to_stock_lines() })?;
    order.move_to(tx, &Reservation::Reserved(Held { reservation_id, demand })).await?;
    Ok(())
}

async fn fail(tx: &mut Tx, order: Order<'_>, reason: FailureReason, shortages: Vec<Shortage>) -> Result<(), Failure> {
    order.move_to(tx, &Reservation::Failed).await?;
    tx.publish_for(order.cause, &InventoryFailed { order_id: order.order_id, reason, shortages })?;
    Ok(())
}

async fn release(tx: &mut Tx, order: Order<'_>, held: Held) -> Result<Handled, Failure> {
    let Held { reservation_id, demand } = held;
    stock::lock_demanded(&mut *tx, &demand).await?;
    stock::release(&mut *tx, &demand).await?;
    order.move_to(tx, &Reservation::Released).await?;
    let Order { cause, order_id, .. } = order;
    tx.publish_for(cause, &InventoryReleased { order_id, reservation_id, lines: demand.to_stock_lines() })?;
    Ok(Handled::Compensated("release"))
}
