use std::time::Duration;

use events::*;
use sagamesh::testing::{SagaTest, TestBed};
use sagamesh_testkit::TestDatabase;
use uuid::Uuid;

use crate::service;
use crate::trip::Trip;

/// The service on a database of its own, without a broker.
pub async fn bed() -> (TestDatabase, TestBed) {
    TestBed::start(service()).await.unwrap()
}

fn request(trip_id: Uuid) -> TripRequested {
    TripRequested { trip_id, traveller: "Ada".into(), flight: "XY100".into(), seats: 2.try_into().unwrap() }
}

#[test]
fn a_refused_flight_undoes_the_hotel_in_every_order() -> anyhow::Result<()> {
    let trip_id = Uuid::from_u128(1);
    SagaTest::<Trip>::every_order(&[&request(trip_id), &FlightRefused { trip_id }, &HotelBooked { trip_id }], |trip| {
        assert_eq!(trip.published_names(), ["trip_cancelled", "hotel_unneeded"]);
    })
}

#[test]
fn a_flight_that_is_booked_after_the_deadline_is_undone() -> anyhow::Result<()> {
    let mut trip = SagaTest::<Trip>::new();
    let trip_id = Uuid::from_u128(1);
    trip.deliver(&request(trip_id))?;
    trip.advance(Duration::from_mins(15))?;
    trip.deliver(&FlightBooked { trip_id })?;
    assert_eq!(trip.published_names(), ["trip_expired", "trip_cancelled", "flight_unneeded"]);
    Ok(())
}

/// A flow that `meshctl capture` took from a running mesh. The saga has to decide today as it did then.
#[tokio::test]
async fn the_captured_flow_replays() {
    let (_database, bed) = bed().await;
    bed.replay("../../flows/sold_out.jsonl").await.unwrap();
}

/// Runs the demo requests of `mesh.toml` on all services, in every interleaving of their steps.
#[test]
fn every_order_of_a_trip_ends_well() -> anyhow::Result<()> {
    // Where a sandbox cannot have a network of its own, the test runs without one, because it cannot ask.
    sagamesh::testing::explore(&["--network", "prefer-isolated"])
}
