//! Charges the customer.

use lean::{DEFERS, OrderPaid, OrderPlaced};
use mesh::prelude::*;

const CHARGE: &str = include_str!("../../orchestrators/statements/charge.sql");

#[subscriber("charge", publishes![OrderPaid])]
async fn charge(tx: &mut Tx, event: OrderPlaced) -> Result<Handled, Failure> {
    let OrderPlaced { order_id, customer_id, total, sku, quantity } = event;
    if *DEFERS {
        tx.defer(CHARGE).bind(order_id).bind(customer_id).bind(i64::from(total)).await?;
    } else {
        sqlx::query(CHARGE).bind(order_id).bind(customer_id).bind(i64::from(total)).execute(&mut **tx).await?;
    }
    tx.publish(&OrderPaid { order_id, sku, quantity })?;
    Ok(Handled::Effect)
}

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[tokio::main]
async fn main() -> std::process::ExitCode {
    Service::new("payments", env!("CARGO_PKG_VERSION"), sqlx::migrate!("migrations/payments"))
        .subscribe(Charge)
        .main()
        .await
}
