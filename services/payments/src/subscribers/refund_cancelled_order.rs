//! Refunds the customer when an order is cancelled, or blocks the charge if it has not happened yet.

use events::{OrderCancelled, RefundIssued};
use sagamesh::prelude::*;

use crate::domain::Input;
use crate::settlement::apply;

/// The reaction to [`OrderCancelled`].
#[subscriber("refund-cancelled-order", publishes![RefundIssued].at_most_per_key(1))]
pub async fn refund_cancelled_order(tx: &mut Tx, event: OrderCancelled) -> Result<Handled, Failure> {
    apply(tx, event.order_id, Input::OrderCancelled).await
}
