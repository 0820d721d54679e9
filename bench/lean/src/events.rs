//! The events of the lean saga, and its one setting.

use std::sync::LazyLock;

use contracts::Event;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Whether the handlers defer their statements.
pub static DEFERS: LazyLock<bool> = LazyLock::new(|| std::env::var_os("LEAN_DEFERRED").is_some());

/// A customer has ordered one product.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "orders", key = order_id, entry)]
pub struct OrderPlaced {
    /// The order.
    pub order_id: Uuid,
    /// The customer who pays.
    pub customer_id: Uuid,
    /// The price of the order, in minor units.
    pub total: u32,
    /// The product.
    pub sku: String,
    /// The number of pieces.
    pub quantity: u16,
}

/// The customer's account was charged.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "payments", key = order_id)]
pub struct OrderPaid {
    /// The order.
    pub order_id: Uuid,
    /// The product.
    pub sku: String,
    /// The number of pieces.
    pub quantity: u16,
}

/// The product was reserved.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "inventory", key = order_id, end)]
pub struct StockReserved {
    /// The order.
    pub order_id: Uuid,
}
