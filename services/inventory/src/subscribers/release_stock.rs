//! Releases the stock of a cancelled order, or blocks the reservation if it has not happened yet.

use events::{InventoryReleased, OrderCancelled};
use mesh::prelude::*;

use crate::domain::Input;
use crate::settlement::apply;

/// The reaction to [`OrderCancelled`].
#[subscriber("release-stock", publishes![InventoryReleased])]
pub async fn release_stock(tx: &mut Tx, received: Received<OrderCancelled>) -> Result<Handled, Failure> {
    apply(tx, &received.metadata, received.event.order_id, Input::OrderCancelled).await
}
