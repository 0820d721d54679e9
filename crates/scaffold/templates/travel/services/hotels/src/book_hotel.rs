use events::{HotelBooked, HotelRefused, TripRequested};
use sagamesh::prelude::*;

/// Books a room, which sleeps up to four.
#[subscriber("book-hotel", publishes![HotelBooked, HotelRefused])]
pub async fn book_hotel(tx: &mut Tx, event: TripRequested) -> Result<(), Failure> {
    let trip_id = event.trip_id;
    if event.seats.get() > 4 {
        tx.publish(&HotelRefused { trip_id })?;
    } else {
        sqlx::query("insert into stay (trip_id) values ($1)").bind(trip_id).execute(&mut *tx).await?;
        tx.publish(&HotelBooked { trip_id })?;
    }
    Ok(())
}
