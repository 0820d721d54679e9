//! Reserves the product.

use lean::{OrderPaid, StockReserved};
use mesh::prelude::*;

#[subscriber("reserve", publishes![StockReserved])]
async fn reserve(tx: &mut Tx, event: OrderPaid) -> Result<Handled, Failure> {
    let OrderPaid { order_id, sku, quantity } = event;
    sqlx::query(include_str!("../../orchestrators/statements/reserve.sql"))
        .bind(order_id)
        .bind(sku)
        .bind(i64::from(quantity))
        .execute(&mut **tx)
        .await?;
    tx.publish(&StockReserved { order_id })?;
    Ok(Handled::Effect)
}

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[tokio::main]
async fn main() -> std::process::ExitCode {
    Service::new("inventory", env!("CARGO_PKG_VERSION"), sqlx::migrate!("migrations/inventory"))
        .subscribe(Reserve)
        .main()
        .await
}
