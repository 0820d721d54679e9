//! Cancels an order when its payment is refunded because the stock could not be reserved.

use events::{OrderCancelled, RefundIssued};
use sagamesh::prelude::*;

use crate::domain::Input;
use crate::settlement::apply;

/// The reaction to [`RefundIssued`].
#[subscriber("cancel-refunded-order", publishes![OrderCancelled].at_most_per_key(1))]
pub async fn cancel_refunded_order(tx: &mut Tx, event: RefundIssued) -> Result<Handled, Failure> {
    apply(tx, event.order_id, Input::RefundIssued(event.reason)).await
}
