//! When inventory has set every line aside, the order is confirmed.

use events::{InventoryReserved, OrderConfirmed};
use mesh::{Failure, Handled, Publishes, Received, Subscriber, Tx, publishes};

use crate::domain::Input;
use crate::settlement::hear;

/// The reaction to [`InventoryReserved`].
#[derive(Debug)]
pub struct ConfirmOrder;

impl Subscriber for ConfirmOrder {
    type Event = InventoryReserved;
    const NAME: &'static str = "confirm-order";
    const PUBLISHES: Publishes = publishes![OrderConfirmed];

    async fn handle(&self, tx: &mut Tx, received: Received<InventoryReserved>) -> Result<Handled, Failure> {
        hear(tx, received.event.order_id, Input::InventoryReserved).await
    }
}
