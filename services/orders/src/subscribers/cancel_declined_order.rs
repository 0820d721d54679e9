//! Cancels an order when its payment is declined.

use events::{OrderCancelled, PaymentDeclined};
use sagamesh::prelude::*;

use crate::domain::Input;
use crate::settlement::apply;

/// The reaction to [`PaymentDeclined`].
#[subscriber("cancel-declined-order", publishes![OrderCancelled])]
pub async fn cancel_declined_order(tx: &mut Tx, event: PaymentDeclined) -> Result<Handled, Failure> {
    apply(tx, event.order_id, Input::PaymentDeclined).await
}
