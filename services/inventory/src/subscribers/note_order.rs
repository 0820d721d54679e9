//! When an order is created, its lines are remembered; when it is known to be paid already, they are reserved.

use events::{InventoryFailed, InventoryReserved, OrderCreated};
use mesh::{BatchSubscriber, Failure, Handled, OrReject, Publishes, Received, Tx, publishes};

use crate::domain::{Demand, Input};
use crate::settlement::hear;
use crate::store::reservations;

/// The reaction to [`OrderCreated`]. Nearly every order is new, so that those of a backlog are remembered by one statement.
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
        let new = reservations::note_new(tx, &demands).await?;
        let mut handled = Vec::with_capacity(batch.len());
        for (received, (order_id, demand)) in batch.iter().zip(demands) {
            handled.push(if new.contains(&order_id) {
                Handled::Effect
            } else {
                hear(tx, &received.metadata, order_id, Input::OrderCreated(demand)).await?
            });
        }
        Ok(handled)
    }
}
