//! Places and confirms orders.

use sagamesh::prelude::*;
use serde::{Deserialize, Serialize};
use sqlx::types::Json;
use uuid::Uuid;

use crate::DEFERS;
use crate::events::{OrderPlaced, StockReserved};

const PLACE: &str = include_str!("../../orchestrators/statements/place.sql");
const CONFIRM: &str = include_str!("../../orchestrators/statements/confirm.sql");

#[derive(Clone, Deserialize)]
struct NewOrder {
    customer_id: Uuid,
    currency: String,
    lines: [Line; 1],
}

#[derive(Clone, Serialize, Deserialize)]
struct Line {
    sku: String,
    quantity: u16,
    unit_price: u16,
}

struct Place;

impl Operation for Place {
    const NAME: &'static str = "place";
    const PUBLISHES: Publishes = publishes![OrderPlaced];
    const SHARES_TRANSACTIONS: bool = true;
    type Path = ();
    type Body = NewOrder;

    async fn execute(&self, tx: &mut Tx, (): (), order: NewOrder) -> Result<Reply, Problem> {
        let NewOrder { customer_id, currency, lines: [line] } = order;
        let order_id = tx.derive_id("order");
        let total = u32::from(line.quantity) * u32::from(line.unit_price);
        if *DEFERS {
            let place = tx.defer(PLACE).bind(order_id).bind(customer_id).bind(currency);
            place.bind(i64::from(total)).bind(Json([&line])).await?;
        } else {
            let place = sqlx::query(PLACE).bind(order_id).bind(customer_id).bind(currency);
            place.bind(i64::from(total)).bind(Json([&line])).execute(&mut *tx).await?;
        }
        let placed = OrderPlaced { order_id, customer_id, total, sku: line.sku, quantity: line.quantity };
        tx.publish(&placed)?;
        Ok(Reply::accepted(&placed))
    }
}

#[derive(Clone, Deserialize)]
struct Pause {
    seconds: f64,
}

/// The operation of `bench overload`.
#[operation("wait")]
async fn wait(tx: &mut Tx, pause: Pause) -> Result<Reply, Problem> {
    sqlx::query("select pg_sleep($1)").bind(pause.seconds).execute(&mut *tx).await?;
    Ok(Reply::no_content())
}

#[subscriber("confirm", publishes![])]
async fn confirm(tx: &mut Tx, event: StockReserved) -> Result<Handled, Failure> {
    if *DEFERS {
        tx.defer(CONFIRM).bind(event.order_id).await?;
    } else {
        sqlx::query(CONFIRM).bind(event.order_id).execute(&mut *tx).await?;
    }
    Ok(Handled::Effect)
}

pub(crate) fn service() -> Service {
    Service::new("orders", env!("CARGO_PKG_VERSION"), sqlx::migrate!("migrations/orders"))
        .post("/orders", Place)
        .post("/orders/wait", Wait)
        .subscribe(Confirm)
}
