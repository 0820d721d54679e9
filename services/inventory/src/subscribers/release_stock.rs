//! Releases the stock of a cancelled order, or blocks the reservation if it has not happened yet.

use events::{InventoryReleased, OrderCancelled};
use sagamesh::prelude::*;

use crate::domain::Input;
use crate::settlement::apply;

/// The reaction to [`OrderCancelled`].
#[subscriber("release-stock", publishes![InventoryReleased])]
pub async fn release_stock(tx: &mut Tx, event: OrderCancelled) -> Result<Handled, Failure> {
    apply(tx, event.order_id, Input::OrderCancelled).await
}
