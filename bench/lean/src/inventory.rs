//! Reserves the product.

use sagamesh::prelude::*;

use crate::DEFERS;
use crate::events::{OrderPaid, StockReserved};

const RESERVE: &str = include_str!("../../orchestrators/statements/reserve.sql");

#[subscriber("reserve", publishes![StockReserved])]
async fn reserve(tx: &mut Tx, event: OrderPaid) -> Result<Handled, Failure> {
    let OrderPaid { order_id, sku, quantity } = event;
    if *DEFERS {
        tx.defer(RESERVE).bind(order_id).bind(sku).bind(i64::from(quantity)).await?;
    } else {
        sqlx::query(RESERVE).bind(order_id).bind(sku).bind(i64::from(quantity)).execute(&mut *tx).await?;
    }
    tx.publish(&StockReserved { order_id })?;
    Ok(Handled::Effect)
}

pub(crate) fn service() -> Service {
    let stock = sagamesh::Table::new("stock").key("sku", "sku");
    Service::new("inventory", env!("CARGO_PKG_VERSION"), sqlx::migrate!("migrations/inventory"))
        .subscribe(Reserve)
        .capture(if std::env::var_os("LEAN_AS_FOUND").is_some() { stock.as_found() } else { stock })
}
