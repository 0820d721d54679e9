//! The events that the orders service publishes.

use sagamesh_contracts::{Event, open_enum};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{Money, Sku};

/// A customer placed an order. It is pending: payment and stock are still to be settled.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "orders", key = order_id, entry, effect(undone_by = OrderCancelled))]
pub struct OrderCreated {
    /// The order, also the key and the correlation id of its whole flow.
    pub order_id: Uuid,
    /// Who ordered and will be charged.
    #[event(personal)]
    pub customer_id: Uuid,
    /// What the customer is charged: the sum of quantity times unit price over all lines.
    pub total: Money,
    /// What was ordered, one line per SKU.
    #[schemars(length(min = 1))]
    pub lines: Vec<OrderLine>,
}

/// One position of an order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OrderLine {
    /// What is ordered.
    pub sku: Sku,
    /// How many pieces.
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub quantity: u32,
    /// Price of one piece, in the currency of the order's total.
    pub unit_price: Money,
}

/// The order is paid and its stock is reserved: it will be delivered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "orders", key = order_id, end)]
pub struct OrderConfirmed {
    /// The order, also the key and the correlation id.
    pub order_id: Uuid,
}

/// The order's deadline has passed. If it is still pending, it is cancelled.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "orders", key = order_id)]
pub struct OrderOverdue {
    /// The order, also the key and the correlation id.
    pub order_id: Uuid,
}

/// The order will not be delivered. Whoever charged or reserved for it undoes that.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "orders", key = order_id, revision = 2, undo, end)]
pub struct OrderCancelled {
    /// The order, also the key and the correlation id.
    pub order_id: Uuid,
    /// Why. An open set: readers must expect codes that are added later.
    pub reason: CancelReason,
}

open_enum! {
    /// Why an order was cancelled. Open: more codes may be added.
    pub enum CancelReason {
        /// The payment was declined.
        PaymentDeclined = "payment_declined",
        /// Not every line could be reserved.
        OutOfStock = "out_of_stock",
        /// The customer asked for it.
        Customer = "customer",
        /// The flow did not end in time.
        Deadline = "deadline",
        /// A line names a SKU that is not kept in stock.
        UnknownSku = "unknown_sku",
    }
}
