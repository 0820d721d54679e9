use events::{HotelReleased, HotelUnneeded};
use sagamesh::testing::{Declared, TestBed, conformance};
use sagamesh_testkit::TestDatabase;
use uuid::Uuid;

use crate::service;

const DECLARED: Declared =
    Declared { catalogue: "../../contracts/catalogue/hotels.json", durable: "../../nats/consumers/hotels.json" };
const TRIP: Uuid = Uuid::from_u128(1);

/// The service on a database of its own, without a broker.
pub async fn bed() -> (TestDatabase, TestBed) {
    TestBed::start(service()).await.unwrap()
}

async fn bed_with_a_stay() -> (TestDatabase, TestBed) {
    let (database, bed) = bed().await;
    sqlx::query("insert into stay (trip_id) values ($1)").bind(TRIP).execute(bed.pool()).await.unwrap();
    (database, bed)
}

#[tokio::test]
async fn an_unneeded_room_is_released() {
    let (_database, bed) = bed_with_a_stay().await;
    bed.deliver(&HotelUnneeded { trip_id: TRIP }).await.unwrap();

    let stays: i64 = sqlx::query_scalar("select count(*) from stay").fetch_one(bed.pool()).await.unwrap();
    assert_eq!(stays, 0);
    assert_eq!(bed.published::<HotelReleased>().await.unwrap()[0].1, HotelReleased { trip_id: TRIP });
}

/// Delivers the event twice, fails each statement in turn, and checks that the effect happens exactly once.
#[tokio::test]
async fn release_hotel_conforms() {
    conformance("release-hotel", &DECLARED, bed_with_a_stay, &[HotelUnneeded { trip_id: TRIP }]).await.unwrap();
}
