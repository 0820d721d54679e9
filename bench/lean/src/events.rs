//! The events of the lean saga.

use sagamesh_contracts::Event;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A customer has ordered one product.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "orders", key = order_id, entry)]
pub(crate) struct OrderPlaced {
    /// The order.
    pub(crate) order_id: Uuid,
    /// The customer who pays.
    pub(crate) customer_id: Uuid,
    /// The price of the order, in minor units.
    pub(crate) total: u32,
    /// The product.
    pub(crate) sku: String,
    /// The number of pieces.
    pub(crate) quantity: u16,
}

/// The customer's account was charged.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "payments", key = order_id)]
pub(crate) struct OrderPaid {
    /// The order.
    pub(crate) order_id: Uuid,
    /// The product.
    pub(crate) sku: String,
    /// The number of pieces.
    pub(crate) quantity: u16,
}

/// The product was reserved.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "inventory", key = order_id, end)]
pub(crate) struct StockReserved {
    /// The order.
    pub(crate) order_id: Uuid,
}
