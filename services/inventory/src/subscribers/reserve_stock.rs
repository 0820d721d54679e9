//! Reserves all lines of a paid order, or none. If `OrderCreated` has not arrived yet, records the payment instead.

use events::{InventoryFailed, InventoryReserved, PaymentProcessed};
use sagamesh::prelude::*;

use crate::domain::Input;
use crate::settlement::apply;

/// The reaction to [`PaymentProcessed`].
#[subscriber("reserve-stock", publishes![InventoryReserved, InventoryFailed])]
pub async fn reserve_stock(tx: &mut Tx, event: PaymentProcessed) -> Result<Handled, Failure> {
    apply(tx, event.order_id, Input::PaymentProcessed).await
}
