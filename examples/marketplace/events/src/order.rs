//! The events about a whole order.

use sagamesh_contracts::Event;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::Share;

/// A customer placed an order.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "checkout", key = order_id, entry, effect(undone_by = OrderCancelled))]
pub struct OrderPlaced {
    /// The order.
    pub order_id: Uuid,
    /// One share for each seller.
    #[schemars(length(min = 1))]
    pub shares: Vec<Share>,
}

/// Every seller has accepted.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "checkout", key = order_id)]
pub struct OrderAccepted {
    /// The order.
    pub order_id: Uuid,
}

/// Every seller is paid.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "checkout", key = order_id, end)]
pub struct OrderCompleted {
    /// The order.
    pub order_id: Uuid,
}

/// The customer wants the order cancelled.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "checkout", key = order_id, offered)]
pub struct CancellationRequested {
    /// The order.
    pub order_id: Uuid,
}

/// The time for the order is over.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "checkout", key = order_id)]
pub struct OrderExpired {
    /// The order.
    pub order_id: Uuid,
}

/// No further seller will be paid.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "checkout", key = order_id, failure)]
pub struct OrderAborted {
    /// The order.
    pub order_id: Uuid,
}

/// The order will not be fulfilled.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "checkout", key = order_id, undo, end)]
pub struct OrderCancelled {
    /// The order.
    pub order_id: Uuid,
}
