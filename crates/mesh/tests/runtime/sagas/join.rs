//! The template's join is right in every order of its events, with duplicates and two replicas.

use std::time::Duration;

use futures_util::future::join_all;
use sagamesh::testing::{SagaTest, TestBed};
use sagamesh::{AnyEvent, Saga, Verdict};
use uuid::Uuid;

use crate::fixtures::sagas::events::*;
use crate::fixtures::sagas::trip::Trip;
use crate::fixtures::sagas::{ANSWERS, cancellation, messages, published};
use crate::probe::service;
use crate::world::{count, database};

#[test]
fn the_join_is_right_in_every_order() {
    let trip_id = Uuid::from_u128(1);
    for answers in ANSWERS {
        let flight: &dyn AnyEvent = if answers.0 { &FlightBooked { trip_id } } else { &FlightRefused { trip_id } };
        let hotel: &dyn AnyEvent = if answers.1 { &HotelBooked { trip_id } } else { &HotelRefused { trip_id } };
        let mut confirmed = 0;
        let mut cancelled = 0;
        SagaTest::<Trip>::every_order(&[&TripRequested { trip_id }, flight, hotel, &TripExpired { trip_id }], |trip| {
            let mut names = trip.published_names();
            names.sort_unstable();
            confirmed += usize::from(names == ["trip_confirmed"]);
            cancelled += usize::from(names == cancellation(answers));
        })
        .unwrap();
        // The deadline follows both answers in a third of the 24 orders.
        assert_eq!((confirmed, cancelled), if answers == (true, true) { (8, 16) } else { (0, 24) });
    }
}

#[test]
fn a_deadline_fires_on_time_unless_the_saga_has_ended() {
    let mut trips = SagaTest::<Trip>::new();
    let [trip_id, late] = [1, 2].map(Uuid::from_u128);
    trips.deliver(&TripRequested { trip_id }).unwrap();
    trips.deliver(&TripRequested { trip_id: late }).unwrap();
    trips.deliver(&FlightRefused { trip_id }).unwrap();
    trips.advance(Duration::from_secs(899)).unwrap();
    assert_eq!(trips.scheduled::<TripExpired>().len(), 1);
    trips.advance(Duration::from_secs(1)).unwrap();
    assert_eq!(trips.published_names(), ["trip_cancelled", "trip_expired", "trip_cancelled"]);
    assert!(trips.state(late).unwrap().has_ended());
}

#[tokio::test]
async fn stored_state_gives_the_same_result_in_every_order_with_duplicates() {
    let database = database().await;
    let replicas = [(); 2].map(|()| TestBed::new(service().saga::<Trip>(), database.pool().clone()));
    let orders = (0..256_usize).map(|n| [n & 3, (n >> 2) & 3, (n >> 4) & 3, n >> 6]);
    let orders = orders.filter(|order| (0..4).all(|index| order.contains(&index)));
    for ((order, answers), number) in orders.flat_map(|order| ANSWERS.map(|answers| (order, answers))).zip(1..) {
        let trip_id = Uuid::from_u128(number);
        let messages = messages(trip_id, answers);
        for index in order {
            let verdicts =
                join_all(replicas.iter().map(|bed| bed.deliver_message(messages[index].clone(), false))).await;
            assert_eq!(verdicts.iter().filter(|it| it[0].1 == Verdict::Duplicate).count(), 1, "{verdicts:?}");
        }
        let is_in_time = order.iter().rfind(|index| **index != 0) == Some(&3);
        let expected =
            if is_in_time && answers == (true, true) { vec!["trip_confirmed"] } else { cancellation(answers) };
        assert_eq!(published(database.pool(), trip_id).await, expected, "{order:?} {answers:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_steps_that_race_see_each_other_and_the_end_cancels_the_deadline() {
    let database = database().await;
    let [one, other] = [(); 2].map(|()| TestBed::new(service().saga::<Trip>(), database.pool().clone()));
    for trip_id in (1..=30).map(Uuid::from_u128) {
        let [request, flight, hotel, _] = messages(trip_id, (true, true));
        assert_eq!(one.deliver_message(request, false).await, [("trip-on-trip-requested", Verdict::Handled)]);
        assert_eq!(count(database.pool(), "select count(*) from mesh.scheduled").await, 1);
        tokio::join!(one.deliver_message(flight, false), other.deliver_message(hotel, false));
        assert_eq!(published(database.pool(), trip_id).await, ["trip_confirmed"]);
    }
}
