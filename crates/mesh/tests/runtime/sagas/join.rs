//! The template's join is right in every order of its events, with duplicates and two replicas.

use std::time::Duration;

use envelope::RawMessage;
use futures_util::future::join_all;
use mesh::testing::{SagaTest, TestBed};
use mesh::{AnyEvent, Saga, Verdict};
use uuid::Uuid;

use super::events::*;
use super::trip::Trip;
use super::{Tally, added, fresh};
use crate::probe::service;
use crate::world::{World, count, database};

/// Whether the flight and the hotel are booked.
const ANSWERS: [(bool, bool); 4] = [(true, true), (true, false), (false, true), (false, false)];

/// A cancelled trip undoes exactly what was booked. Sorted by name.
fn cancellation((flight, hotel): (bool, bool)) -> Vec<&'static str> {
    let events = [flight.then_some("flight_unneeded"), hotel.then_some("hotel_unneeded"), Some("trip_cancelled")];
    events.into_iter().flatten().collect()
}

fn messages(trip_id: Uuid, (flight, hotel): (bool, bool)) -> [RawMessage; 4] {
    let flight = if flight { fresh(&FlightBooked { trip_id }) } else { fresh(&FlightRefused { trip_id }) };
    let hotel = if hotel { fresh(&HotelBooked { trip_id }) } else { fresh(&HotelRefused { trip_id }) };
    [fresh(&TripRequested { trip_id }), flight, hotel, fresh(&TripExpired { trip_id })]
}

async fn published(pool: &sqlx::PgPool, trip_id: Uuid) -> Vec<String> {
    let select =
        "select split_part(event_type, '.', 2) from mesh.outbox_events where aggregate_id = $1::text order by 1";
    sqlx::query_scalar(select).bind(trip_id).fetch_all(pool).await.unwrap()
}

#[test]
fn the_join_takes_at_most_25_lines_and_is_right_in_every_order() {
    assert!(include_str!("../../../../meshctl/templates/travel/services/trips/src/trip.rs").lines().count() <= 25);
    let trip_id = Uuid::from_u128(1);
    for answers in ANSWERS {
        let flight: &dyn AnyEvent = if answers.0 { &FlightBooked { trip_id } } else { &FlightRefused { trip_id } };
        let hotel: &dyn AnyEvent = if answers.1 { &HotelBooked { trip_id } } else { &HotelRefused { trip_id } };
        let (mut confirmed, mut cancelled) = (0, 0);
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
    let (mut trips, [trip_id, late]) = (SagaTest::<Trip>::new(), [1, 2].map(Uuid::from_u128));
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_replicas_share_a_backlog_and_a_bad_state_stops_only_its_own_delivery() {
    let world = World::start().await;
    let trips = || (1..=60).map(Uuid::from_u128).zip(ANSWERS.into_iter().cycle());
    let mut backlog: Vec<_> = trips().flat_map(|(trip, answers)| messages(trip, answers).into_iter().take(3)).collect();
    backlog.extend((100..160).map(|flow| fresh(&added(flow, if flow == 130 { "bad" } else { "shared" }, "x"))));
    for (raw, copy) in backlog.iter().chain(backlog.iter().step_by(4)).zip(0..) {
        world.publish(raw, &format!("{copy}")).await;
    }
    crate::world::execute(world.pool(), "insert into mesh.saga_state (saga, key, state) values ('tally', 'bad', '7')")
        .await;
    let replicas = join_all([(); 2].map(|()| world.run(service().saga::<Trip>().saga::<Tally>()))).await;
    world.until_count("select count(*) from mesh.inbox", 240).await;
    for (trip_id, answers) in trips() {
        let expected = if answers == (true, true) { vec!["trip_confirmed"] } else { cancellation(answers) };
        assert_eq!(published(world.pool(), trip_id).await, expected);
    }
    assert_eq!(Tally::load(world.pool(), "shared").await.unwrap().unwrap().text.len(), 59);
    assert_eq!(world.count("select count(*) from mesh.dead_letter").await, 1);
    let transactions = world.count("select count(distinct xmin::text) from mesh.saga_step").await;
    assert!(transactions < 239, "no steps shared a transaction");
    world.until_published().await;
    let stored = world.stored().await;
    assert!(stored.iter().all(|event| event.header("ce-correlationid") == event.header("ce-partitionkey")));
    for replica in replicas {
        replica.stop().await.unwrap();
    }
}
