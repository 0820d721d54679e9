use events::{FlightRefused, TripCancelled};
use mesh::testing::{Declared, TestBed, conformance};
use testkit::TestDatabase;
use uuid::Uuid;

use crate::service;

const DECLARED: Declared =
    Declared { catalogue: "../../contracts/catalogue/trips.json", durable: "../../nats/consumers/trips.json" };
const TRIP: Uuid = Uuid::from_u128(1);

/// The service on a database of its own, without a broker.
pub async fn bed() -> (TestDatabase, TestBed) {
    TestBed::start(service()).await.unwrap()
}

async fn bed_with_a_trip() -> (TestDatabase, TestBed) {
    let (database, bed) = bed().await;
    let insert = sqlx::query("insert into trip (trip_id, traveller) values ($1, 'Ada')").bind(TRIP);
    insert.execute(bed.pool()).await.unwrap();
    (database, bed)
}

#[tokio::test]
async fn a_trip_without_a_flight_is_cancelled() {
    let (_database, bed) = bed_with_a_trip().await;
    bed.deliver(&FlightRefused { trip_id: TRIP }).await.unwrap();

    let cancelled: bool = sqlx::query_scalar("select cancelled from trip").fetch_one(bed.pool()).await.unwrap();
    assert!(cancelled);
    assert_eq!(bed.published::<TripCancelled>().await.unwrap()[0].1, TripCancelled { trip_id: TRIP });
}

/// Delivers the event twice, fails each statement in turn, and checks that the effect happens exactly once.
#[tokio::test]
async fn cancel_trip_conforms() {
    conformance("cancel-trip", &DECLARED, bed_with_a_trip, &[FlightRefused { trip_id: TRIP }]).await.unwrap();
}
