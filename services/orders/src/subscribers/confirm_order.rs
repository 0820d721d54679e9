//! Confirms an order when its stock is reserved.

use events::{InventoryReserved, OrderConfirmed};
use sagamesh::prelude::*;

use crate::domain::Input;
use crate::settlement::apply;

/// The reaction to [`InventoryReserved`].
#[subscriber("confirm-order", publishes![OrderConfirmed])]
pub async fn confirm_order(tx: &mut Tx, event: InventoryReserved) -> Result<Handled, Failure> {
    apply(tx, event.order_id, Input::InventoryReserved).await
}
