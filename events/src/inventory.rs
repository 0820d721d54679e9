//! The events that the inventory service publishes.

pub mod v1;

use sagamesh_contracts::{Event, open_enum};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::Sku;

/// Every line of an order is set aside in stock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "inventory", key = order_id, effect(undone_by = InventoryReleased))]
pub struct InventoryReserved {
    /// The order that it is set aside for.
    pub order_id: Uuid,
    /// The reservation, one per order.
    pub reservation_id: Uuid,
    /// What is set aside, one line per SKU.
    #[schemars(length(min = 1))]
    pub lines: Vec<StockLine>,
}

/// Nothing is set aside for an order, and nothing will be.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "inventory", key = order_id, failure)]
#[event(major = 2, upcast(from = 1, with = v1::upcast_failed), also_publish = v1::InventoryFailed)]
pub struct InventoryFailed {
    /// The order that gets nothing.
    pub order_id: Uuid,
    /// Why. An open set: readers must expect codes that are added later.
    pub reason: FailureReason,
    /// What was missing, one entry per SKU; empty when the reason is not the stock.
    pub shortages: Vec<Shortage>,
}

/// What was set aside for an order is free again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "inventory", key = order_id, undo)]
pub struct InventoryReleased {
    /// The order that it was set aside for.
    pub order_id: Uuid,
    /// The reservation that was undone.
    pub reservation_id: Uuid,
    /// What is free again, one line per SKU.
    #[schemars(length(min = 1))]
    pub lines: Vec<StockLine>,
}

/// A quantity of one SKU.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StockLine {
    /// What.
    pub sku: Sku,
    /// How many pieces.
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub quantity: u32,
}

/// A SKU of which there was less than the order asked for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Shortage {
    /// What is missing.
    pub sku: Sku,
    /// How many pieces the order asked for.
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub requested: u32,
    /// How many of them were missing. What is in stock is no part of the fact: it is another number by the time that somebody
    /// reads it.
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub missing: u32,
}

open_enum! {
    /// Why stock could not be set aside. Open: more codes may be added.
    pub enum FailureReason {
        /// There is less than the order asks for.
        OutOfStock = "out_of_stock",
        /// A SKU that is not kept in stock.
        UnknownSku = "unknown_sku",
        /// The order was cancelled before stock was set aside.
        OrderCancelled = "order_cancelled",
    }
}
