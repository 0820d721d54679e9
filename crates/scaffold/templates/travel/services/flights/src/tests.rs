use events::{FlightBooked, FlightRefused, FlightUnneeded, TripRequested};
use sagamesh::testing::{Declared, TestBed, conformance};
use sagamesh_testkit::TestDatabase;
use uuid::Uuid;

use crate::service;

const DECLARED: Declared =
    Declared { catalogue: "../../contracts/catalogue/flights.json", durable: "../../nats/consumers/flights.json" };

/// The service on a database of its own, without a broker.
pub async fn bed() -> (TestDatabase, TestBed) {
    TestBed::start(service()).await.unwrap()
}

fn trip(number: u128, seats: u8) -> TripRequested {
    let traveller = "Ada".to_owned();
    let flight = "XY100".to_owned();
    TripRequested { trip_id: Uuid::from_u128(number), traveller, flight, seats: seats.try_into().unwrap() }
}

#[tokio::test]
async fn a_flight_of_180_seats_is_not_overbooked() {
    let (_database, bed) = bed().await;
    for request in [trip(1, 179), trip(2, 2), trip(3, 1)] {
        bed.deliver(&request).await.unwrap();
    }

    let booked = bed.published::<FlightBooked>().await.unwrap();
    let refused = bed.published::<FlightRefused>().await.unwrap();
    assert_eq!(booked.iter().map(|(_, event)| event.trip_id.as_u128()).collect::<Vec<_>>(), [1, 3]);
    assert_eq!(refused.iter().map(|(_, event)| event.trip_id.as_u128()).collect::<Vec<_>>(), [2]);
}

#[tokio::test]
async fn released_seats_can_be_booked_again() {
    let (_database, bed) = bed().await;
    bed.deliver(&trip(1, 180)).await.unwrap();
    bed.deliver(&FlightUnneeded { trip_id: Uuid::from_u128(1) }).await.unwrap();
    bed.deliver(&trip(2, 180)).await.unwrap();
    assert_eq!(bed.published::<FlightBooked>().await.unwrap().len(), 2);
}

/// Delivers the events twice, fails each statement in turn, and checks that each effect happens exactly once.
#[tokio::test]
async fn book_flight_conforms() {
    conformance("book-flight", &DECLARED, bed, &[trip(1, 2), trip(2, 200)]).await.unwrap();
}

/// A flow that `meshctl capture` took from a running mesh. The service has to publish today what it published then.
#[tokio::test]
async fn the_captured_flow_replays() {
    let (_database, bed) = bed().await;
    bed.replay("../../flows/sold_out.jsonl").await.unwrap();
}
