//! Charges the card of a requested booking.

use rentals::{BookingRequested, CardCharged, CardDeclined, RefundRequested};
use sagamesh::prelude::*;
use sqlx::PgPool;
use uuid::Uuid;

use crate::gateway::{Charge, Gateway, POLICY};

#[call("charge-card", publishes![CardCharged, CardDeclined, RefundRequested], record = note_charge, policy = POLICY)]
pub(crate) async fn charge_card(gateway: &Gateway, call: Call, event: &BookingRequested) -> Result<Charge, Failure> {
    let BookingRequested { booking_id, cents } = *event;
    // An earlier attempt may have charged the card, and only the gateway knows.
    if call.attempt == 1 && is_cancelled(&call.pool, booking_id).await? {
        return Ok(Charge::Skipped);
    }
    Ok(gateway.charge(call.key, booking_id, cents).await?)
}

async fn note_charge(tx: &mut Tx, event: BookingRequested, charge: Charge) -> Result<Handled, Failure> {
    let booking_id = event.booking_id;
    match charge {
        Charge::Skipped => return Ok(Handled::NoEffect("cancelled")),
        Charge::Declined => _ = tx.publish(&CardDeclined { booking_id })?,
        Charge::Made(charge) => {
            tx.publish(&CardCharged { booking_id })?;
            if store_charge(tx, booking_id, &charge).await?.is_cancelled {
                tx.publish(&RefundRequested { booking_id, charge })?;
            }
        }
    }
    Ok(Handled::Effect)
}

async fn is_cancelled(pool: &PgPool, booking_id: Uuid) -> sqlx::Result<bool> {
    let select = sqlx::query_scalar("select exists (select from payment where booking_id = $1 and is_cancelled)");
    select.bind(booking_id).fetch_one(pool).await
}

struct Payment {
    is_cancelled: bool,
}

/// Stores the charge. The cancellation writes the same row, so whichever commits second sees the other and requests the refund.
async fn store_charge(tx: &mut Tx, booking_id: Uuid, charge: &str) -> sqlx::Result<Payment> {
    let upsert = sqlx::query_scalar(
        "insert into payment (booking_id, charge) values ($1, $2)
         on conflict (booking_id) do update set charge = excluded.charge returning is_cancelled",
    );
    Ok(Payment { is_cancelled: upsert.bind(booking_id).bind(charge).fetch_one(&mut *tx).await? })
}
