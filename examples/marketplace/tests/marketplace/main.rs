//! Tests the saga without a broker.

#[path = "../../services/checkout/src/order.rs"]
mod order;
mod saga;
