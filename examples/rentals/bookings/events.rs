//! Declares the events that the application publishes, and its subscribers.

mod requests;

use rentals::{BookingCancelled, BookingConfirmed, BookingExpired, BookingRequested, CardCharged, CardDeclined};
use sagamesh::prelude::*;
use uuid::Uuid;

pub(crate) fn service() -> Service {
    Service::new("bookings", env!("CARGO_PKG_VERSION"), sqlx::migrate!("bookings/migrations"))
        .publisher("api", publishes![BookingRequested, BookingExpired, BookingCancelled])
        .subscribe(ConfirmCharged)
        .subscribe(CancelDeclined)
        .subscribe(CancelExpired)
        .replay(requests::Requests)
        .flow(rentals::booking())
}

#[subscriber("confirm-charged", publishes![BookingConfirmed])]
async fn confirm_charged(tx: &mut Tx, event: CardCharged) -> Result<Handled, Failure> {
    let booking_id = event.booking_id;
    let Some(cents) = decide(tx, booking_id, "confirmed").await? else { return Ok(Handled::NoEffect("decided")) };
    tx.publish(&BookingConfirmed { booking_id, cents })?;
    Ok(Handled::Effect)
}

#[subscriber("cancel-declined", publishes![BookingCancelled])]
async fn cancel_declined(tx: &mut Tx, event: CardDeclined) -> Result<Handled, Failure> {
    cancel(tx, event.booking_id).await
}

#[subscriber("cancel-expired", publishes![BookingCancelled])]
async fn cancel_expired(tx: &mut Tx, event: BookingExpired) -> Result<Handled, Failure> {
    cancel(tx, event.booking_id).await
}

async fn cancel(tx: &mut Tx, booking_id: Uuid) -> Result<Handled, Failure> {
    if decide(tx, booking_id, "cancelled").await?.is_none() {
        return Ok(Handled::NoEffect("decided"));
    }
    tx.publish(&BookingCancelled { booking_id })?;
    Ok(Handled::Effect)
}

/// Moves a pending booking to `state`, cancels its scheduled expiry and returns its price; `None` if it is not pending. An
/// expiry that was already published finds no pending booking and has no effect.
async fn decide(tx: &mut Tx, booking_id: Uuid, state: &str) -> sqlx::Result<Option<u32>> {
    let update =
        sqlx::query_scalar("update booking set state = $2 where id = $1 and state = 'pending' returning cents");
    let cents: Option<i32> = update.bind(booking_id).bind(state).fetch_optional(&mut *tx).await?;
    tx.cancel_scheduled::<BookingExpired>(&booking_id.to_string()).await?;
    Ok(cents.map(i32::unsigned_abs))
}
