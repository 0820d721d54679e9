//! The HTTP representation of an order. Amounts are integers in minor units of the order's one currency.

use envelope::Timestamp;
use events::{CancelReason, Currency, Sku};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use crate::domain::Order;

/// An order and its status.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Order)]
pub(super) struct OrderView<'a> {
    pub(super) order_id: Uuid,
    customer_id: Uuid,
    /// ISO 4217 code.
    #[schema(value_type = String, pattern = "^[A-Z]{3}$")]
    currency: Currency,
    /// The amount that the customer is charged, in minor units.
    #[schema(minimum = 1, maximum = 9_007_199_254_740_991_i64)]
    total: i64,
    lines: Vec<LineView<'a>>,
    #[schema(value_type = StatusWord)]
    status: &'static str,
    /// `payment_declined`, `out_of_stock`, `unknown_sku`, `customer` or `deadline`; more may be added. Null unless cancelled.
    #[schema(value_type = Option<String>, required)]
    cancel_reason: Option<&'a CancelReason>,
    /// Starts at 1 and grows with every change.
    #[schema(minimum = 1)]
    version: i64,
    /// RFC 3339 in UTC, with milliseconds.
    #[schema(value_type = String, format = DateTime)]
    created_at: Timestamp,
    /// RFC 3339 in UTC, with milliseconds.
    #[schema(value_type = String, format = DateTime)]
    updated_at: Timestamp,
}

#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Line)]
struct LineView<'a> {
    /// Stock keeping unit.
    #[schema(value_type = String, pattern = "^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$")]
    sku: &'a Sku,
    #[schema(minimum = 1, maximum = 1_000_000)]
    quantity: u32,
    /// The price of one unit, in minor units.
    #[schema(minimum = 0, maximum = 9_007_199_254_740_991_i64)]
    unit_price: i64,
}

impl<'a> From<&'a Order> for OrderView<'a> {
    fn from(order: &'a Order) -> Self {
        let lines = order.lines.iter();
        Self {
            order_id: order.order_id,
            customer_id: order.customer_id,
            currency: order.total.currency,
            total: order.total.minor,
            lines: lines
                .map(|line| LineView { sku: &line.sku, quantity: line.quantity, unit_price: line.unit_price.minor })
                .collect(),
            status: order.status.as_str(),
            cancel_reason: order.status.cancel_reason(),
            version: order.version,
            created_at: order.created_at,
            updated_at: order.updated_at,
        }
    }
}

#[derive(Debug, Clone, Copy, Deserialize, ToSchema)]
#[schema(as = Status)]
#[serde(rename_all = "lowercase")]
pub(super) enum StatusWord {
    Pending,
    Confirmed,
    Cancelled,
}

impl StatusWord {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Confirmed => "confirmed",
            Self::Cancelled => "cancelled",
        }
    }
}
