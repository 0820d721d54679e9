//! Refunds a booking that was both charged and cancelled.

use rentals::{BookingCancelled, CardRefunded, RefundRequested};
use sagamesh::prelude::*;

use crate::gateway::{Gateway, POLICY};

#[subscriber("note-cancellation", publishes![RefundRequested])]
pub(crate) async fn note_cancellation(tx: &mut Tx, event: BookingCancelled) -> Result<Handled, Failure> {
    let booking_id = event.booking_id;
    let upsert = sqlx::query_scalar(
        "insert into payment (booking_id, is_cancelled) values ($1, true)
         on conflict (booking_id) do update set is_cancelled = true returning charge",
    );
    if let Some(charge) = upsert.bind(booking_id).fetch_one(&mut *tx).await? {
        tx.publish(&RefundRequested { booking_id, charge })?;
    }
    Ok(Handled::Effect)
}

#[call("refund-card", publishes![CardRefunded], record = note_refund, policy = POLICY)]
pub(crate) async fn refund_card(gateway: &Gateway, call: Call, event: &RefundRequested) -> Result<(), Failure> {
    Ok(gateway.refund(call.key, &event.charge).await?)
}

async fn note_refund(tx: &mut Tx, event: RefundRequested, (): ()) -> Result<Handled, Failure> {
    let booking_id = event.booking_id;
    let update = sqlx::query("update payment set is_refunded = true where booking_id = $1");
    update.bind(booking_id).execute(&mut *tx).await?;
    tx.publish(&CardRefunded { booking_id })?;
    Ok(Handled::Compensated("refund"))
}
