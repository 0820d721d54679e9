use std::num::NonZeroU8;

use events::TripRequested;
use sagamesh::prelude::*;

#[derive(Clone, serde::Deserialize)]
pub struct NewTrip {
    traveller: String,
    flight: String,
    seats: NonZeroU8,
}

/// `POST /trips`. A request that is repeated with its `Idempotency-Key`, a random UUID, gets the first reply, and no second trip.
#[operation("request-trip", publishes![TripRequested])]
pub async fn request_trip(tx: &mut Tx, body: NewTrip) -> Result<Reply, Problem> {
    let NewTrip { traveller, flight, seats } = body;
    if traveller.trim().is_empty() || flight.trim().is_empty() {
        return Err(Problem::bad_request("a trip needs a traveller and a flight"));
    }
    let trip = TripRequested { trip_id: tx.derive_id("trip"), traveller, flight, seats };
    tx.publish(&trip)?;
    Ok(Reply::accepted(&trip))
}
