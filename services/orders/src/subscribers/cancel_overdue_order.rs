//! Cancels an order that is still pending at its deadline.

use events::{OrderCancelled, OrderOverdue};
use sagamesh::prelude::*;

use crate::domain::Input;
use crate::settlement::apply;

/// The reaction to [`OrderOverdue`].
#[subscriber("cancel-overdue-order", publishes![OrderCancelled])]
pub async fn cancel_overdue_order(tx: &mut Tx, event: OrderOverdue) -> Result<Handled, Failure> {
    apply(tx, event.order_id, Input::Deadline).await
}
