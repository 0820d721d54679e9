use std::num::NonZeroU8;

use events::TripRequested;
use mesh::prelude::*;

/// `POST /trips`. A request that is repeated with its `Idempotency-Key` gets the first reply, and no second trip.
pub struct RequestTrip;

#[derive(Clone, serde::Deserialize)]
pub struct NewTrip {
    traveller: String,
    flight: String,
    seats: NonZeroU8,
}

impl Operation for RequestTrip {
    const NAME: &'static str = "request-trip";
    const PUBLISHES: Publishes = publishes![TripRequested];
    // Remove this if you add SQL to `execute`: recovery after a failover relies on it.
    const ONLY_PUBLISHES: bool = true;
    type Path = ();
    type Body = NewTrip;

    async fn execute(&self, tx: &mut Tx, _path: (), body: NewTrip) -> Result<Reply, Problem> {
        let NewTrip { traveller, flight, seats } = body;
        if traveller.trim().is_empty() || flight.trim().is_empty() {
            return Err(Problem::bad_request("a trip needs a traveller and a flight"));
        }
        let trip = TripRequested { trip_id: tx.derive_id("trip"), traveller, flight, seats };
        tx.publish(&trip)?;
        Ok(Reply::accepted(&trip))
    }
}
