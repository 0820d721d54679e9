//! The events of a bicycle rental, and their flow.

use std::time::Duration;

use sagamesh_contracts::{Event, Flow, Step};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// How long a booking waits for its payment.
pub const PAY_WITHIN: Duration = Duration::from_secs(15 * 60);

/// A customer asked for a bicycle.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "bookings", key = booking_id, entry)]
pub struct BookingRequested {
    /// The booking.
    pub booking_id: Uuid,
    /// The price, in cents.
    #[schemars(range(max = 100_000_000))]
    pub cents: u32,
}

/// The time to pay for a booking has passed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "bookings", key = booking_id, failure)]
pub struct BookingExpired {
    /// The booking.
    pub booking_id: Uuid,
}

/// The booking is paid.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "bookings", key = booking_id)]
pub struct BookingConfirmed {
    /// The booking.
    pub booking_id: Uuid,
    /// The price, in cents.
    #[schemars(range(max = 100_000_000))]
    pub cents: u32,
}

/// The booking will not take place.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "bookings", key = booking_id, end)]
pub struct BookingCancelled {
    /// The booking.
    pub booking_id: Uuid,
}

/// The gateway has charged the card.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "cards", key = booking_id, effect(undone_by = CardRefunded))]
pub struct CardCharged {
    /// The booking.
    pub booking_id: Uuid,
}

/// The gateway has declined the card.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "cards", key = booking_id, failure)]
pub struct CardDeclined {
    /// The booking.
    pub booking_id: Uuid,
}

/// A cancelled booking was charged.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "cards", key = booking_id)]
pub struct RefundRequested {
    /// The booking.
    pub booking_id: Uuid,
    /// The gateway's id of the charge.
    #[schemars(pattern(r"\S"))]
    pub charge: String,
}

/// The gateway has refunded the charge.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "cards", key = booking_id, undo)]
pub struct CardRefunded {
    /// The booking.
    pub booking_id: Uuid,
}

/// The service in Python has issued the receipt.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "receipts", key = booking_id, end)]
pub struct ReceiptIssued {
    /// The booking.
    pub booking_id: Uuid,
}

/// The flow of a booking: the event that is expected after each step.
pub fn booking() -> Flow {
    Flow::new::<BookingRequested>("booking")
        .step(Step::after::<CardCharged>().expect::<BookingConfirmed>().or::<BookingCancelled>())
        .step(Step::after::<BookingConfirmed>().expect::<ReceiptIssued>())
        .step(Step::after::<BookingCancelled>().given::<CardCharged>().expect::<RefundRequested>())
        .step(Step::after::<RefundRequested>().expect::<CardRefunded>())
        .ends_with::<ReceiptIssued>()
        .ends_with::<BookingCancelled>()
}
