//! Reserves all lines of a paid order, or none. If `OrderCreated` has not arrived yet, records the payment instead.

use events::{InventoryFailed, InventoryReserved, PaymentProcessed};
use mesh::prelude::*;

use crate::domain::Input;
use crate::settlement::apply;

/// The reaction to [`PaymentProcessed`].
#[subscriber("reserve-stock", publishes![InventoryReserved, InventoryFailed])]
pub async fn reserve_stock(tx: &mut Tx, received: Received<PaymentProcessed>) -> Result<Handled, Failure> {
    apply(tx, &received.metadata, received.event.order_id, Input::PaymentProcessed).await
}
