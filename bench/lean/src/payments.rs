//! Charges the customer.

use sagamesh::prelude::*;

use crate::DEFERS;
use crate::events::{OrderPaid, OrderPlaced};

const CHARGE: &str = include_str!("../../orchestrators/statements/charge.sql");

#[subscriber("charge", publishes![OrderPaid])]
async fn charge(tx: &mut Tx, event: OrderPlaced) -> Result<Handled, Failure> {
    let OrderPlaced { order_id, customer_id, total, sku, quantity } = event;
    if *DEFERS {
        tx.defer(CHARGE).bind(order_id).bind(customer_id).bind(i64::from(total)).await?;
    } else {
        sqlx::query(CHARGE).bind(order_id).bind(customer_id).bind(i64::from(total)).execute(&mut *tx).await?;
    }
    tx.publish(&OrderPaid { order_id, sku, quantity })?;
    Ok(Handled::Effect)
}

pub(crate) fn service() -> Service {
    Service::new("payments", env!("CARGO_PKG_VERSION"), sqlx::migrate!("migrations/payments")).subscribe(Charge)
}
