use events::{FlightBooked, FlightRefused, TripRequested};
use mesh::{Failure, Handled, Publishes, Received, Subscriber, Tx, publishes};

/// Takes the seats of a trip. However often the event is delivered, they are taken once.
pub struct BookFlight;

impl Subscriber for BookFlight {
    type Event = TripRequested;
    const NAME: &'static str = "book-flight";
    const PUBLISHES: Publishes = publishes![FlightBooked, FlightRefused];

    async fn handle(&self, tx: &mut Tx, received: Received<TripRequested>) -> Result<Handled, Failure> {
        let TripRequested { trip_id, flight, seats, .. } = received.event;
        let taken =
            sqlx::query("update flight set seats_left = seats_left - $2 where number = $1 and seats_left >= $2")
                .bind(flight)
                .bind(i32::from(seats.get()))
                .execute(&mut **tx)
                .await?;
        match taken.rows_affected() {
            0 => tx.publish(&FlightRefused { trip_id })?,
            _ => tx.publish(&FlightBooked { trip_id })?,
        };
        Ok(Handled::Effect)
    }
}
