//! The demo's four orders and their expected outcomes.

use uuid::Uuid;

use crate::commands::shop::demo_data::{PLENTY, POOR, RICH, SOLD_OUT};

/// The price of one unit, in minor units: more than the poor customer has.
pub(super) const UNIT_PRICE: i64 = 1_999;

/// One order and its expected outcome.
#[derive(Debug, Clone, Copy)]
pub(super) struct Scenario {
    /// The title in the output.
    pub(super) title: &'static str,
    pub(super) customer: Uuid,
    pub(super) sku: &'static str,
    /// Whether the customer cancels between charge and reservation.
    pub(super) cancelled_in_flight: bool,
    /// The expected final status.
    pub(super) status: &'static str,
    /// The expected cancellation reason.
    pub(super) reason: Option<&'static str>,
    /// The exact set of expected events, as `<domain>.<event>`, in any order.
    pub(super) events: &'static [&'static str],
    /// The expected net charge.
    pub(super) charged: i64,
    /// The expected number of units that stay reserved.
    pub(super) reserved: i64,
}

pub(super) const ALL: [Scenario; 4] = [
    Scenario {
        title: "confirmed",
        customer: RICH,
        sku: PLENTY,
        cancelled_in_flight: false,
        status: "confirmed",
        reason: None,
        events: &[
            "orders.order_created",
            "payments.payment_processed",
            "inventory.inventory_reserved",
            "orders.order_confirmed",
        ],
        charged: UNIT_PRICE,
        reserved: 1,
    },
    Scenario {
        title: "declined",
        customer: POOR,
        sku: PLENTY,
        cancelled_in_flight: false,
        status: "cancelled",
        reason: Some("payment_declined"),
        events: &["orders.order_created", "payments.payment_declined", "orders.order_cancelled"],
        charged: 0,
        reserved: 0,
    },
    Scenario {
        title: "out of stock and refunded",
        customer: RICH,
        sku: SOLD_OUT,
        cancelled_in_flight: false,
        status: "cancelled",
        reason: Some("out_of_stock"),
        events: &[
            "orders.order_created",
            "payments.payment_processed",
            "inventory.inventory_failed",
            "payments.refund_issued",
            "orders.order_cancelled",
        ],
        charged: 0,
        reserved: 0,
    },
    Scenario {
        title: "cancelled in flight",
        customer: RICH,
        sku: PLENTY,
        cancelled_in_flight: true,
        status: "cancelled",
        reason: Some("customer"),
        // Inventory is suspended until the refund is issued. It then consumes the payment before the cancellation, in stream
        // order, so it reserves and then releases.
        events: &[
            "orders.order_created",
            "payments.payment_processed",
            "orders.order_cancelled",
            "payments.refund_issued",
            "inventory.inventory_reserved",
            "inventory.inventory_released",
        ],
        charged: 0,
        reserved: 0,
    },
];
