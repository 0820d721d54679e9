use events::{FlightReleased, FlightUnneeded};
use sagamesh::prelude::*;

/// The compensation: gives back the seats of a cancelled trip.
#[subscriber("release-flight", publishes![FlightReleased])]
pub async fn release_flight(tx: &mut Tx, event: FlightUnneeded) -> Result<Handled, Failure> {
    let release = "with released as (delete from booking where trip_id = $1 returning number, seats)
                   update flight set seats_left = seats_left + seats from released where flight.number = released.number";
    sqlx::query(release).bind(event.trip_id).execute(&mut *tx).await?;
    tx.publish(&FlightReleased { trip_id: event.trip_id })?;
    Ok(Handled::Compensated("release"))
}
