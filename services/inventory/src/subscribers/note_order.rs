//! Records the lines of a new order, and reserves them if its payment has already arrived.

use events::{InventoryFailed, InventoryReserved, OrderCreated};
use mesh::prelude::*;

use crate::domain::{Demand, Input};
use crate::settlement::apply;
use crate::store::reservations;

/// The reaction to [`OrderCreated`]. Nearly every order is new, so one statement records a whole batch.
#[derive(Debug)]
pub struct NoteOrder;

impl BatchSubscriber for NoteOrder {
    type Event = OrderCreated;
    const NAME: &'static str = "note-order";
    const PUBLISHES: Publishes = publishes![InventoryReserved, InventoryFailed];

    async fn handle(&self, tx: &mut Tx, batch: &[Received<OrderCreated>]) -> Result<Vec<Handled>, Failure> {
        let mut demands = Vec::with_capacity(batch.len());
        for Received { event: OrderCreated { order_id, lines, .. }, .. } in batch {
            demands.push((*order_id, Demand::of(lines).or_reject()?));
        }
        let new = reservations::note_new(&mut *tx, &demands).await?;
        let mut handled = Vec::with_capacity(batch.len());
        for (received, (order_id, demand)) in batch.iter().zip(demands) {
            handled.push(if new.contains(&order_id) {
                Handled::Effect
            } else {
                apply(tx, &received.metadata, order_id, Input::OrderCreated(demand)).await?
            });
        }
        Ok(handled)
    }
}
