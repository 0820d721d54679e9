use events::{FlightRefused, TripCancelled};
use mesh::prelude::*;

/// The compensation: a trip without a flight is undone.
#[subscriber("cancel-trip", publishes![TripCancelled])]
pub async fn cancel_trip(tx: &mut Tx, event: FlightRefused) -> Result<Handled, Failure> {
    let trip_id = event.trip_id;
    sqlx::query("update trip set cancelled = true where trip_id = $1").bind(trip_id).execute(&mut **tx).await?;
    tx.publish(&TripCancelled { trip_id })?;
    Ok(Handled::Compensated("cancel"))
}
