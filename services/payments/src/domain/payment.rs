//! The payment state machine: a decision for every state and input. A test compares it with the table in
//! `src/service.md`.

use std::fmt;

use events::{DeclineReason, FailureReason, Money, RefundReason};
use uuid::Uuid;

/// The payment state of one order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Payment {
    /// The customer was charged.
    Charged(Charge),
    /// The customer was not charged and will not be.
    Declined,
    /// The customer was charged and then refunded.
    Refunded(Charge),
    /// A tombstone: the order failed or was cancelled before it was charged, and must not be charged now.
    Blocked,
}

/// The payment that an order requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bill {
    /// The customer whose account is debited.
    pub customer_id: Uuid,
    /// The amount; above zero.
    pub amount: Money,
}

/// A bill that was paid: one debit of an account for one order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Charge {
    /// The id of the debit.
    pub payment_id: Uuid,
    /// The bill that was paid.
    pub bill: Bill,
}

/// The amount of a bill is zero or negative.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("an amount of {0} minor units cannot be charged")]
pub struct NotPositive(i64);

/// An event that can change a payment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    /// An order was placed and needs payment.
    OrderCreated(Bill),
    /// The inventory service could not reserve the stock, and will not.
    InventoryFailed(FailureReason),
    /// The order was cancelled.
    OrderCancelled,
}

/// The action to take for an input.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// Try to debit the account, and publish `PaymentProcessed` or `PaymentDeclined`.
    Charge(Bill),
    /// Publish `PaymentDeclined` without touching the account.
    Decline(Bill, DeclineReason),
    /// Refund this charge and publish `RefundIssued`.
    Refund(Charge, RefundReason),
    /// Leave a tombstone, so that a later charge is declined.
    Block,
    /// Change nothing.
    Keep(Kept),
}

/// Why an input changes nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kept {
    /// The order is already charged.
    AlreadyCharged,
    /// The payment is already declined.
    AlreadyDeclined,
    /// The charge is already refunded.
    AlreadyRefunded,
    /// The tombstone already exists.
    AlreadyBlocked,
    /// There is no charge to refund.
    NothingCharged,
}

/// Decides how to handle `input`. `payment` is `None` for an unknown order.
#[must_use]
pub fn on(payment: Option<&Payment>, input: Input) -> Decision {
    use Input::{InventoryFailed, OrderCancelled, OrderCreated};
    match (payment, input) {
        (None, OrderCreated(bill)) => Decision::Charge(bill),
        (None, InventoryFailed(_) | OrderCancelled) => Decision::Block,
        (Some(Payment::Charged(_)), OrderCreated(_)) => Decision::Keep(Kept::AlreadyCharged),
        (Some(Payment::Charged(charge)), InventoryFailed(why)) => Decision::Refund(*charge, refund_reason(&why)),
        (Some(Payment::Charged(charge)), OrderCancelled) => Decision::Refund(*charge, RefundReason::OrderCancelled),
        (Some(Payment::Declined), OrderCreated(_)) => Decision::Keep(Kept::AlreadyDeclined),
        (Some(Payment::Declined), InventoryFailed(_) | OrderCancelled) => Decision::Keep(Kept::NothingCharged),
        (Some(Payment::Refunded(_)), _) => Decision::Keep(Kept::AlreadyRefunded),
        (Some(Payment::Blocked), OrderCreated(bill)) => Decision::Decline(bill, DeclineReason::OrderCancelled),
        (Some(Payment::Blocked), InventoryFailed(_) | OrderCancelled) => Decision::Keep(Kept::AlreadyBlocked),
    }
}

/// Passes on the one failure that orders tells its customers apart.
fn refund_reason(why: &FailureReason) -> RefundReason {
    match why {
        FailureReason::UnknownSku => RefundReason::UnknownSku,
        _ => RefundReason::InventoryFailed,
    }
}

impl Bill {
    /// Creates a bill for `amount`.
    ///
    /// # Errors
    /// When the amount is not above zero.
    pub fn new(customer_id: Uuid, amount: Money) -> Result<Self, NotPositive> {
        if amount.minor > 0 { Ok(Self { customer_id, amount }) } else { Err(NotPositive(amount.minor)) }
    }
}

impl Kept {
    /// The reason as it is recorded and counted.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::AlreadyCharged => "already_charged",
            Self::AlreadyDeclined => "already_declined",
            Self::AlreadyRefunded => "already_refunded",
            Self::AlreadyBlocked => "already_blocked",
            Self::NothingCharged => "nothing_charged",
        }
    }
}

impl fmt::Display for Decision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Charge(_) => f.write_str("charge or decline"),
            Self::Decline(_, reason) => write!(f, "decline: {reason}"),
            Self::Refund(_, reason) => write!(f, "refund: {reason}"),
            Self::Block => f.write_str("block"),
            Self::Keep(kept) => write!(f, "keep: {}", kept.as_str()),
        }
    }
}

#[cfg(test)]
mod tests;
