//! When payments gave the money back because inventory could not reserve, the order is cancelled.

use events::{OrderCancelled, RefundIssued};
use mesh::{Failure, Handled, Publishes, Received, Subscriber, Tx, publishes};

use crate::domain::Input;
use crate::settlement::hear;

/// The reaction to [`RefundIssued`].
#[derive(Debug)]
pub struct CancelRefundedOrder;

impl Subscriber for CancelRefundedOrder {
    type Event = RefundIssued;
    const NAME: &'static str = "cancel-refunded-order";
    const PUBLISHES: Publishes = publishes![OrderCancelled].at_most_per_key(1);

    async fn handle(&self, tx: &mut Tx, received: Received<RefundIssued>) -> Result<Handled, Failure> {
        hear(tx, received.event.order_id, Input::RefundIssued).await
    }
}
