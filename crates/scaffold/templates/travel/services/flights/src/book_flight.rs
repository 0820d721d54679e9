use events::{FlightBooked, FlightRefused, TripRequested};
use sagamesh::prelude::*;

/// Takes the seats of a trip. However often the event is delivered, they are taken once.
#[subscriber("book-flight", publishes![FlightBooked, FlightRefused])]
pub async fn book_flight(tx: &mut Tx, event: TripRequested) -> Result<Handled, Failure> {
    let TripRequested { trip_id, flight, seats, .. } = event;
    let book = "with taken as (update flight set seats_left = seats_left - $3 where number = $2 and seats_left >= $3 returning number)
                insert into booking (trip_id, number, seats) select $1, number, $3 from taken";
    let taken = sqlx::query(book).bind(trip_id).bind(flight).bind(i32::from(seats.get())).execute(&mut *tx).await?;
    match taken.rows_affected() {
        0 => tx.publish(&FlightRefused { trip_id })?,
        _ => tx.publish(&FlightBooked { trip_id })?,
    };
    Ok(Handled::Effect)
}
