//! The reservation state machine: a decision for every state and input. A test compares it with the table in
//! `src/service.md`.

use std::fmt;

use uuid::Uuid;

use super::Demand;

/// The reservation state of one order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reservation {
    /// The order is known, its payment is not.
    Noted(Demand),
    /// The payment is known, the order's lines are not.
    Paid,
    /// Every line is reserved.
    Reserved(Held),
    /// Nothing is reserved or will be; `InventoryFailed` was published.
    Failed,
    /// The reserved stock was released.
    Released,
    /// A tombstone: the order was cancelled before its stock was reserved, and no payment is known.
    Cancelled,
    /// A tombstone like [`Reservation::Cancelled`], but the payment is known and `InventoryFailed` is still to be published.
    CancelledPaid,
}

/// The stock that is reserved for one order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Held {
    /// The id of the reservation.
    pub reservation_id: Uuid,
    /// The reserved lines.
    pub demand: Demand,
}

/// An event that can change a reservation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    /// An order was placed with these lines.
    OrderCreated(Demand),
    /// The order is paid.
    PaymentProcessed,
    /// The order was cancelled.
    OrderCancelled,
}

/// The action to take for an input.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// Record the lines and wait for the payment.
    Note(Demand),
    /// Record the payment and wait for the lines.
    AwaitOrder,
    /// Reserve all lines or none, and publish `InventoryReserved` or `InventoryFailed`.
    Reserve(Demand),
    /// Publish `InventoryFailed` without reserving, because the order is cancelled.
    Refuse,
    /// Release exactly the reserved stock and publish `InventoryReleased`.
    Release(Held),
    /// Leave a tombstone, so that the reservation fails if the payment arrives later.
    Block,
    /// Leave a tombstone for a paid order, so that the reservation fails when `OrderCreated` arrives.
    BlockPaid,
    /// Change nothing.
    Keep(Kept),
}

/// Why an input changes nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kept {
    /// The lines are already recorded.
    AlreadyNoted,
    /// The payment is already recorded.
    AlreadyPaid,
    /// The lines are already reserved.
    AlreadyReserved,
    /// The reservation has already failed.
    AlreadyFailed,
    /// The lines are already released.
    AlreadyReleased,
    /// The tombstone already exists.
    AlreadyCancelled,
    /// There is nothing to release.
    NothingReserved,
}

/// Decides how to handle `input`. `reservation` is `None` for an unknown order.
#[must_use]
pub fn on(reservation: Option<&Reservation>, input: &Input) -> Decision {
    use Input::{OrderCancelled, OrderCreated, PaymentProcessed};
    match (reservation, input) {
        (None, OrderCreated(demand)) => Decision::Note(demand.clone()),
        (None, PaymentProcessed) => Decision::AwaitOrder,
        (None, OrderCancelled) => Decision::Block,
        (Some(Reservation::Noted(_)), OrderCreated(_)) => Decision::Keep(Kept::AlreadyNoted),
        (Some(Reservation::Noted(demand)), PaymentProcessed) => Decision::Reserve(demand.clone()),
        (Some(Reservation::Noted(_)), OrderCancelled) => Decision::Block,
        (Some(Reservation::Paid), OrderCreated(demand)) => Decision::Reserve(demand.clone()),
        (Some(Reservation::Paid), PaymentProcessed) => Decision::Keep(Kept::AlreadyPaid),
        (Some(Reservation::Paid), OrderCancelled) => Decision::BlockPaid,
        (Some(Reservation::Reserved(_)), OrderCreated(_) | PaymentProcessed) => Decision::Keep(Kept::AlreadyReserved),
        (Some(Reservation::Reserved(held)), OrderCancelled) => Decision::Release(held.clone()),
        (Some(Reservation::Failed), OrderCreated(_) | PaymentProcessed) => Decision::Keep(Kept::AlreadyFailed),
        (Some(Reservation::Failed), OrderCancelled) => Decision::Keep(Kept::NothingReserved),
        (Some(Reservation::Released), _) => Decision::Keep(Kept::AlreadyReleased),
        (Some(Reservation::Cancelled), PaymentProcessed) => Decision::Refuse,
        (Some(Reservation::CancelledPaid), OrderCreated(_)) => Decision::Refuse,
        (Some(Reservation::Cancelled), OrderCreated(_) | OrderCancelled)
        | (Some(Reservation::CancelledPaid), PaymentProcessed | OrderCancelled) => {
            Decision::Keep(Kept::AlreadyCancelled)
        }
    }
}

impl Kept {
    /// The reason as it is recorded and counted.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::AlreadyNoted => "already_noted",
            Self::AlreadyPaid => "already_paid",
            Self::AlreadyReserved => "already_reserved",
            Self::AlreadyFailed => "already_failed",
            Self::AlreadyReleased => "already_released",
            Self::AlreadyCancelled => "already_cancelled",
            Self::NothingReserved => "nothing_reserved",
        }
    }
}

impl fmt::Display for Decision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Note(_) => f.write_str("note"),
            Self::AwaitOrder => f.write_str("await the order"),
            Self::Reserve(_) => f.write_str("reserve or fail"),
            Self::Refuse => f.write_str("fail: order_cancelled"),
            Self::Release(_) => f.write_str("release"),
            Self::Block => f.write_str("block"),
            Self::BlockPaid => f.write_str("block, paid"),
            Self::Keep(kept) => write!(f, "keep: {}", kept.as_str()),
        }
    }
}

#[cfg(test)]
mod tests;
