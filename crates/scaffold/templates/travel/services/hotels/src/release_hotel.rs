use events::{HotelReleased, HotelUnneeded};
use sagamesh::prelude::*;

/// The compensation: gives back the room of a cancelled trip.
#[subscriber("release-hotel", publishes![HotelReleased])]
pub async fn release_hotel(tx: &mut Tx, event: HotelUnneeded) -> Result<Handled, Failure> {
    let trip_id = event.trip_id;
    sqlx::query("delete from stay where trip_id = $1").bind(trip_id).execute(&mut *tx).await?;
    tx.publish(&HotelReleased { trip_id })?;
    Ok(Handled::Compensated("release"))
}
