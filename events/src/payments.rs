//! The events that the payments service publishes.

use sagamesh_contracts::{Event, open_enum};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::Money;

/// The customer's account was debited for an order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "payments", key = order_id, effect(undone_by = RefundIssued))]
pub struct PaymentProcessed {
    /// The order that was paid for.
    pub order_id: Uuid,
    /// The payment, one per order.
    pub payment_id: Uuid,
    /// Whose account was debited.
    #[event(personal)]
    pub customer_id: Uuid,
    /// What was debited.
    pub amount: Money,
}

/// The customer's account was not debited, and will not be for this order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "payments", key = order_id, failure)]
pub struct PaymentDeclined {
    /// The order that is not paid for.
    pub order_id: Uuid,
    /// Whose account was asked for.
    #[event(personal)]
    pub customer_id: Uuid,
    /// What should have been debited.
    pub amount: Money,
    /// Why not. An open set: readers must expect codes that are added later.
    pub reason: DeclineReason,
}

/// A payment was credited back to the customer's account, once and in full.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "payments", key = order_id, revision = 2, undo)]
pub struct RefundIssued {
    /// The order whose payment was undone.
    pub order_id: Uuid,
    /// The payment that was undone.
    pub payment_id: Uuid,
    /// The refund, one per payment.
    pub refund_id: Uuid,
    /// What was credited.
    pub amount: Money,
    /// Why. An open set: readers must expect codes that are added later.
    pub reason: RefundReason,
}

open_enum! {
    /// Why a payment was declined. Open: more codes may be added.
    pub enum DeclineReason {
        /// The balance is below the amount.
        InsufficientFunds = "insufficient_funds",
        /// The customer has no account.
        UnknownAccount = "unknown_account",
        /// The account is held in another currency.
        CurrencyMismatch = "currency_mismatch",
        /// The order was cancelled before it was paid.
        OrderCancelled = "order_cancelled",
    }
}

open_enum! {
    /// Why a payment was refunded. Open: more codes may be added.
    pub enum RefundReason {
        /// The stock could not be reserved.
        InventoryFailed = "inventory_failed",
        /// The order was cancelled.
        OrderCancelled = "order_cancelled",
        /// The order names a SKU that is not kept in stock.
        UnknownSku = "unknown_sku",
    }
}
