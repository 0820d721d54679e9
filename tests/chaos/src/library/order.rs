//! The orders of a shop on a library. An order's own fields determine how it must end.

use acceptance::shop::{Method, Request, Service, Shop};
use anyhow::Result;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::dice::SeededRng;

/// Enough keys to fill batches, and so few that a key often has several events in flight.
const CUSTOMERS: u64 = 48;
/// So few that the two replicas of inventory wait for each other's rows.
const SELLERS: u64 = 8;
/// The constraint `in_stock` of `schema.sql`.
const IN_STOCK: u64 = 9;

/// The body of the request, and of every event that follows it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Order {
    #[serde(rename = "order_id")]
    pub(super) id: i64,
    pub(super) customer: String,
    pub(super) seller: String,
    pub(super) quantity: u64,
    pub(super) total: i64,
}

impl Order {
    /// One order in four asks for more than is in stock.
    pub(crate) fn random(number: u32, dice: &mut SeededRng) -> Order {
        Order {
            id: number.into(),
            customer: format!("customer-{}", dice.between(1, CUSTOMERS)),
            seller: format!("seller-{}", dice.between(1, SELLERS)),
            quantity: dice.between(1, IN_STOCK * 4 / 3),
            total: dice.between(1, 10_000).cast_signed(),
        }
    }

    pub(super) fn is_in_stock(&self) -> bool {
        self.quantity <= IN_STOCK
    }

    /// Repeats the request under one idempotency key until it is accepted.
    pub(crate) async fn place(self, shop: &Shop) -> Result<Order> {
        let request = Request::new(Service::Orders, Method::POST, "/orders").json(&json!(self)).key(shop.next_key());
        shop.settle(&request).await?.success()?;
        Ok(self)
    }
}
