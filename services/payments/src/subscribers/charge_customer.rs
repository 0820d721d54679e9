//! Charges the customer when an order is created, or declines the payment with a reason.

use events::{OrderCreated, PaymentDeclined, PaymentProcessed};
use sagamesh::prelude::*;

use crate::domain::{Bill, Input};
use crate::settlement::apply;

/// The reaction to [`OrderCreated`].
#[subscriber("charge-customer", publishes![PaymentProcessed, PaymentDeclined])]
pub async fn charge_customer(tx: &mut Tx, event: OrderCreated) -> Result<Handled, Failure> {
    let OrderCreated { order_id, customer_id, total, .. } = event;
    let bill = Bill::new(customer_id, total).or_reject()?;
    apply(tx, order_id, Input::OrderCreated(bill)).await
}
