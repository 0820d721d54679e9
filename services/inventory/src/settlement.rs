//! The only code path that moves stock for an order: lock, decide, update the stock, record the reservation and publish the
//! event.

use events::{FailureReason, InventoryFailed, InventoryReleased, InventoryReserved, Shortage};
use sagamesh::{Failure, Handled, Tx};
use uuid::Uuid;

use crate::domain::{Decision, Demand, Held, Input, Refusal, Reservation, allocate, on};
use crate::store::{reservations, stock};

/// Applies a consumed event to an order's reservation, as decided by [`on`].
pub(crate) async fn apply(tx: &mut Tx, order_id: Uuid, input: Input) -> Result<Handled, Failure> {
    let now = reservations::lock(&mut *tx, order_id).await?;
    let order = Order { order_id, now: now.as_ref() };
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
    order_id: Uuid,
    now: Option<&'a Reservation>,
}

impl Order<'_> {
    async fn move_to(self, tx: &mut Tx, next: &Reservation) -> sqlx::Result<()> {
        match self.now {
            None => reservations::insert(&mut *tx, self.order_id, next).await,
            Some(now) => reservations::advance(&mut *tx, self.order_id, now, next).await,
        }
    }
}

async fn reserve_or_fail(tx: &mut Tx, order: Order<'_>, demand: Demand) -> Result<(), Failure> {
    let kept = stock::lock_demanded(&mut *tx, &demand).await?;
    if let Err(Refusal { reason, shortages }) = allocate(&demand, &kept) {
        return fail(tx, order, reason, shortages).await;
    }
    stock::reserve(&mut *tx, &demand).await?;
    let order_id = order.order_id;
    let reservation_id = tx.derive_id("reservation");
    tx.publish(&InventoryReserved { order_id, reservation_id, lines: demand.to_stock_lines() })?;
    order.move_to(tx, &Reservation::Reserved(Held { reservation_id, demand })).await?;
    Ok(())
}

async fn fail(tx: &mut Tx, order: Order<'_>, reason: FailureReason, shortages: Vec<Shortage>) -> Result<(), Failure> {
    order.move_to(tx, &Reservation::Failed).await?;
    tx.publish(&InventoryFailed { order_id: order.order_id, reason, shortages })?;
    Ok(())
}

async fn release(tx: &mut Tx, order: Order<'_>, held: Held) -> Result<Handled, Failure> {
    let Held { reservation_id, demand } = held;
    stock::lock_demanded(&mut *tx, &demand).await?;
    stock::release(&mut *tx, &demand).await?;
    order.move_to(tx, &Reservation::Released).await?;
    let order_id = order.order_id;
    tx.publish(&InventoryReleased { order_id, reservation_id, lines: demand.to_stock_lines() })?;
    Ok(Handled::Compensated("release"))
}
