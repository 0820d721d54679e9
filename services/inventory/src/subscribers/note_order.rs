//! Records the lines of a new order, and reserves them if its payment has already arrived.

use events::{InventoryFailed, InventoryReserved, OrderCreated};
use sagamesh::prelude::*;

use crate::domain::{Demand, Input};
use crate::settlement::apply;

/// The reaction to [`OrderCreated`].
#[subscriber("note-order", publishes![InventoryReserved, InventoryFailed])]
pub async fn note_order(tx: &mut Tx, event: OrderCreated) -> Result<Handled, Failure> {
    let demand = Demand::of(&event.lines).or_reject()?;
    apply(tx, event.order_id, Input::OrderCreated(demand)).await
}
