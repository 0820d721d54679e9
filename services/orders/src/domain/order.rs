//! An order and its status.

use envelope::Timestamp;
use events::{CancelReason, Money, OrderLine};
use uuid::Uuid;

/// An order, from placement to confirmation or cancellation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Order {
    /// The order's id, which is also the key and the correlation id of its flow.
    pub order_id: Uuid,
    /// The customer who placed the order and is charged.
    pub customer_id: Uuid,
    /// The amount to charge.
    pub total: Money,
    /// The ordered items, one line per SKU.
    pub lines: Vec<OrderLine>,
    /// The current status.
    pub status: Status,
    /// Starts at 1 and grows with every change.
    pub version: i64,
    /// When it was placed, by the clock of the database.
    pub created_at: Timestamp,
    /// When it changed last, by the clock of the database.
    pub updated_at: Timestamp,
}

/// The status of an order. Only a pending order can change; the other two states are final.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Status {
    /// Placed, and waiting for payment and stock.
    Pending,
    /// Paid and reserved.
    Confirmed,
    /// Cancelled for this reason.
    Cancelled(CancelReason),
}

impl Status {
    /// The status as written in JSON and in the database.
    #[must_use]
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Confirmed => "confirmed",
            Self::Cancelled(_) => "cancelled",
        }
    }

    /// The reason for the cancellation, if the order is cancelled.
    #[must_use]
    pub fn cancel_reason(&self) -> Option<&CancelReason> {
        match self {
            Self::Cancelled(reason) => Some(reason),
            Self::Pending | Self::Confirmed => None,
        }
    }
}
