//! The steps of sagas share transactions across replicas.

use futures_util::future::join_all;
use sagamesh::Saga;
use uuid::Uuid;

use crate::fixtures::sagas::trip::Trip;
use crate::fixtures::sagas::{ANSWERS, Tally, added, cancellation, fresh, messages, published};
use crate::probe::service;
use crate::world::{World, publish};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_replicas_share_a_backlog_and_a_bad_state_stops_only_its_own_delivery() {
    let world = World::start().await;
    let trips = || (1..=60).map(Uuid::from_u128).zip(ANSWERS.into_iter().cycle());
    let mut backlog: Vec<_> = trips().flat_map(|(trip, answers)| messages(trip, answers).into_iter().take(3)).collect();
    backlog.extend((100..160).map(|flow| fresh(&added(flow, if flow == 130 { "bad" } else { "shared" }, "x"))));
    let jetstream = world.jetstream().await;
    for (raw, copy) in backlog.iter().chain(backlog.iter().step_by(4)).zip(0..) {
        publish(&jetstream, raw, &format!("{copy}")).await;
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
