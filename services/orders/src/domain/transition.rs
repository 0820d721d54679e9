//! The order state machine: a decision for every state and input. A test compares it with the table in `src/service.md`.

use std::fmt;

use events::{CancelReason, RefundReason};

use super::Status;

/// An event, request or timeout that can change an order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    /// The inventory service reserved every line.
    InventoryReserved,
    /// The payments service declined the charge, for good.
    PaymentDeclined,
    /// The payments service refunded the charge.
    RefundIssued(RefundReason),
    /// The customer asks to cancel.
    CustomerCancel,
    /// The flow's deadline has passed.
    Deadline,
}

/// The action to take for an input.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// Confirm the order and publish `OrderConfirmed`.
    Confirm,
    /// Cancel the order and publish `OrderCancelled`.
    Cancel(CancelReason),
    /// Change nothing.
    Keep(Kept),
    /// The order does not exist here. An event about it is retried, and dead-lettered if the order never appears.
    Unknown,
}

/// Why an input changes nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kept {
    /// The order is already confirmed.
    AlreadyConfirmed,
    /// The order is already cancelled. Services that charged or reserved for it compensate on `OrderCancelled`.
    AlreadyCancelled,
    /// The event contradicts the order's confirmation, and is ignored.
    ContradictsConfirmed,
}

/// Decides how to handle `input`. `status` is `None` for an unknown order.
#[must_use]
pub fn on(status: Option<&Status>, input: Input) -> Decision {
    use Input::{CustomerCancel, Deadline, InventoryReserved, PaymentDeclined, RefundIssued};
    match (status, input) {
        (None, _) => Decision::Unknown,
        (Some(Status::Pending), InventoryReserved) => Decision::Confirm,
        (Some(Status::Pending), PaymentDeclined) => Decision::Cancel(CancelReason::PaymentDeclined),
        // The only refund that can reach a pending order undoes a charge whose stock could not be reserved.
        (Some(Status::Pending), RefundIssued(RefundReason::UnknownSku)) => Decision::Cancel(CancelReason::UnknownSku),
        (Some(Status::Pending), RefundIssued(_)) => Decision::Cancel(CancelReason::OutOfStock),
        (Some(Status::Pending), CustomerCancel) => Decision::Cancel(CancelReason::Customer),
        (Some(Status::Pending), Deadline) => Decision::Cancel(CancelReason::Deadline),
        (Some(Status::Confirmed), InventoryReserved | CustomerCancel | Deadline) => {
            Decision::Keep(Kept::AlreadyConfirmed)
        }
        (Some(Status::Confirmed), PaymentDeclined | RefundIssued(_)) => Decision::Keep(Kept::ContradictsConfirmed),
        (Some(Status::Cancelled(_)), _) => Decision::Keep(Kept::AlreadyCancelled),
    }
}

impl Kept {
    /// The reason as it is recorded and counted.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::AlreadyConfirmed => "already_confirmed",
            Self::AlreadyCancelled => "already_cancelled",
            Self::ContradictsConfirmed => "contradicts_confirmed",
        }
    }
}

impl fmt::Display for Decision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Confirm => f.write_str("confirm"),
            Self::Cancel(reason) => write!(f, "cancel: {reason}"),
            Self::Keep(kept) => write!(f, "keep: {}", kept.as_str()),
            Self::Unknown => f.write_str("unknown"),
        }
    }
}

#[cfg(test)]
mod tests;
