//! Repeats the application's requests from their events. Without this, a replay would lack the booking's row.

use rentals::{BookingCancelled, BookingExpired, BookingRequested, PAY_WITHIN};
use sagamesh::{Redo, Replay, StoredEvent, Tx};

pub(super) struct Requests;

impl Replay for Requests {
    type State = ();

    async fn redo(&self, tx: &mut Tx, event: &StoredEvent) -> anyhow::Result<Redo> {
        if let Some(requested @ BookingRequested { booking_id, cents }) = event.decode() {
            let insert = sqlx::query("insert into booking (id, cents) values ($1, $2) on conflict do nothing");
            if insert.bind(booking_id).bind(i64::from(cents)).execute(&mut *tx).await?.rows_affected() == 1 {
                tx.publish(&requested)?;
                tx.schedule(&BookingExpired { booking_id }, PAY_WITHIN).await?;
            }
        } else if let Some(cancelled @ BookingCancelled { booking_id }) = event.decode() {
            if super::decide(tx, booking_id, "cancelled").await?.is_some() {
                tx.publish(&cancelled)?;
            }
        } else {
            return Ok(Redo::Unknown);
        }
        Ok(Redo::Done)
    }
}
