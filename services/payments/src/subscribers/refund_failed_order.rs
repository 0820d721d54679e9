//! Refunds the customer when an order's stock could not be reserved.

use events::{InventoryFailed, RefundIssued};
use sagamesh::prelude::*;

use crate::domain::Input;
use crate::settlement::apply;

/// The reaction to [`InventoryFailed`].
#[subscriber("refund-failed-order", publishes![RefundIssued])]
pub async fn refund_failed_order(tx: &mut Tx, event: InventoryFailed) -> Result<Handled, Failure> {
    apply(tx, event.order_id, Input::InventoryFailed(event.reason)).await
}
