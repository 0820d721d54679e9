//! What the application publishes, and its subscribers.

use mesh::{Failure, Handled, Publishes, Received, Service, Subscriber, Tx, publishes};
use rentals::{BookingCancelled, BookingConfirmed, BookingExpired, BookingRequested, CardCharged, CardDeclined};
use uuid::Uuid;

pub(crate) fn service() -> Service {
    Service::new("bookings", env!("CARGO_PKG_VERSION"), sqlx::migrate!("bookings/migrations"))
        .publisher("api", publishes![BookingRequested, BookingExpired, BookingCancelled])
        .subscribe(ConfirmCharged)
        .subscribe(CancelDeclined)
        .subscribe(CancelExpired)
        .flow(rentals::booking())
}

struct ConfirmCharged;

impl Subscriber for ConfirmCharged {
    type Event = CardCharged;
    const NAME: &'static str = "confirm-charged";
    const PUBLISHES: Publishes = publishes![BookingConfirmed];

    async fn handle(&self, tx: &mut Tx, received: Received<CardCharged>) -> Result<Handled, Failure> {
        let booking_id = received.event.booking_id;
        let Some(cents) = decide(tx, booking_id, "confirmed").await? else { return Ok(Handled::NoEffect("decided")) };
        tx.publish(&BookingConfirmed { booking_id, cents })?;
        Ok(Handled::Effect)
    }
}

struct CancelDeclined;

impl Subscriber for CancelDeclined {
    type Event = CardDeclined;
    const NAME: &'static str = "cancel-declined";
    const PUBLISHES: Publishes = publishes![BookingCancelled];

    async fn handle(&self, tx: &mut Tx, received: Received<CardDeclined>) -> Result<Handled, Failure> {
        cancel(tx, received.event.booking_id).await
    }
}

struct CancelExpired;

impl Subscriber for CancelExpired {
    type Event = BookingExpired;
    const NAME: &'static str = "cancel-expired";
    const PUBLISHES: Publishes = publishes![BookingCancelled];

    async fn handle(&self, tx: &mut Tx, received: Received<BookingExpired>) -> Result<Handled, Failure> {
        cancel(tx, received.event.booking_id).await
    }
}

async fn cancel(tx: &mut Tx, booking_id: Uuid) -> Result<Handled, Failure> {
    if decide(tx, booking_id, "cancelled").await?.is_none() {
        return Ok(Handled::NoEffect("decided"));
    }
    tx.publish(&BookingCancelled { booking_id })?;
    Ok(Handled::Effect)
}

/// Ends a pending booking, and returns its price. The expiry may be on its way already, and then finds nothing pending.
async fn decide(tx: &mut Tx, booking_id: Uuid, state: &str) -> sqlx::Result<Option<u32>> {
    let update =
        sqlx::query_scalar("update booking set state = $2 where id = $1 and state = 'pending' returning cents");
    let cents: Option<i32> = update.bind(booking_id).bind(state).fetch_optional(&mut **tx).await?;
    tx.cancel_scheduled::<BookingExpired>(&booking_id.to_string()).await?;
    Ok(cents.map(i32::unsigned_abs))
}
