//! Captures and replays of saga state, in a service without a `Replay`.

use mesh::prelude::*;
use mesh::testing::TestBed;
use replay::{Flow, Pseudonyms};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::capture::{ask, capture, replay_on};
use crate::fixtures::sagas::events::{HotelRefused, TripExpired, TripRequested};
use crate::fixtures::sagas::{Tally, added, fresh};
use crate::probe::{SERVICE, service};
use crate::world::{World, execute};

async fn replay(flow: &Flow) -> anyhow::Result<()> {
    let (_database, bed) = TestBed::start(service().saga::<Tally>().saga::<Renewal>()).await?;
    replay_on(&bed, flow).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flow_replays_on_the_state_that_it_found_although_other_flows_changed_it() {
    let world = World::start().await;
    let running = world.run(service().saga::<Tally>()).await;
    for ((flow, text), number) in
        [(1, "Lovelace"), (2, "b"), (2, "c"), (1, "d"), (2, "e"), (1, "!"), (3, "!")].into_iter().zip(1..)
    {
        world.publish(&fresh(&added(flow, "ada", text)), &format!("{number}")).await;
        world.until_count("select count(*) from mesh.inbox", number).await;
    }
    world.until_published().await;

    let mut interleaved = capture(&world, Uuid::from_u128(2), 0).await;
    let snapshots = interleaved.states[SERVICE]["mesh.sagas"].as_array().unwrap();
    assert_eq!(Vec::from_iter(snapshots.iter().map(|it| &it["mesh.value"]["text"])), ["Lovelace", "Lovelacebcd"]);
    assert_eq!(service().saga::<Tally>().description()["personal"], json!(["text"]));
    Pseudonyms::new([7; 32], ["text", "account"].map(String::from)).apply(&mut interleaved).unwrap();
    assert!(!interleaved.states[SERVICE].to_string().contains("Lovelace"));

    let question = json!({ "sagas_of": { "events": [interleaved.events[0].id()] } });
    let answer: Value = serde_json::from_slice(&ask(&world, "explain", question).await).unwrap();
    let state = r#"{"text":"Lovelacebcde!"}"#;
    assert_eq!(
        answer["sagas"],
        json!([{ "saga": "tally", "key": "ada", "version": 1, "ended": false, "state": state }])
    );

    let dead_lettered = capture(&world, Uuid::from_u128(3), 0).await;
    for mut flow in [interleaved, dead_lettered] {
        replay(&flow).await.unwrap();
        flow.states.clear();
        replay(&flow).await.unwrap_err();
    }
    running.stop().await.unwrap();
}

/// Renews until it is stopped.
#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Renewal(u32, bool);

#[saga("renewal", ends_when = self.1)]
impl Renewal {
    #[step(on = [TripRequested, TripExpired], publishes![TripExpired])]
    fn renew(&mut self, effects: &mut Effects, trip_id: Uuid) {
        if !self.has_ended() {
            self.0 += 1;
            effects.schedule(TripExpired { trip_id }, std::time::Duration::from_hours(1));
        }
    }

    #[step]
    fn stop(&mut self, _: &mut Effects, _: &HotelRefused) {
        self.1 = true;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn renewals_replay_when_their_start_has_expired_and_the_end_overtook_the_last() {
    let (world, trip_id) = (World::start().await, Uuid::from_u128(1));
    let running = world.run(service().saga::<Renewal>()).await;
    running.publish(&[TripRequested { trip_id }]).await.unwrap();
    world.until_acknowledged(1).await;
    execute(world.pool(), "update mesh.scheduled set due_at = now()").await;
    world.until_acknowledged(2).await;
    // The stop waits for this lock while the next renewal is published.
    let mut pause = world.pool().begin().await.unwrap();
    sqlx::raw_sql("select from mesh.saga_state for update").execute(&mut *pause).await.unwrap();
    world.publish(&fresh(&HotelRefused { trip_id }), "stop").await;
    execute(world.pool(), "update mesh.scheduled set due_at = now()").await;
    world.until_count("select count(*) from mesh.outbox_sent", 3).await;
    pause.rollback().await.unwrap();
    world.until_acknowledged(4).await;

    for expired in [0, 1] {
        let flow = capture(&world, trip_id, expired).await;
        assert_eq!(flow.deliveries[0].reason.as_deref(), Some("state_unchanged"));
        replay(&flow).await.unwrap();
    }
    running.stop().await.unwrap();
}
