use events::{FlightRefused, TripCancelled};
use mesh::{Failure, Handled, Publishes, Received, Subscriber, Tx, publishes};

/// The compensation: a trip without a flight is undone.
pub struct CancelTrip;

impl Subscriber for CancelTrip {
    type Event = FlightRefused;
    const NAME: &'static str = "cancel-trip";
    const PUBLISHES: Publishes = publishes![TripCancelled];

    async fn handle(&self, tx: &mut Tx, received: Received<FlightRefused>) -> Result<Handled, Failure> {
        let trip_id = received.event.trip_id;
        sqlx::query("update trip set cancelled = true where trip_id = $1").bind(trip_id).execute(&mut **tx).await?;
        tx.publish(&TripCancelled { trip_id })?;
        Ok(Handled::Compensated("cancel"))
    }
}
