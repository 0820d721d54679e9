//! Captures and replays of saga state, in a service without a `Replay`.

use ::capture::{Flow, Pseudonyms, StoredEvent};
use sagamesh::clock::{Clock, System};
use sagamesh::prelude::*;
use sagamesh::testing::TestBed;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::capture::{ask, capture, replay_on};
use crate::fixtures::sagas::events::{HotelRefused, Summed, TripExpired, TripRequested};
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
    let world = World::start().await;
    let trip_id = Uuid::from_u128(1);
    let running = world.run(service().saga::<Renewal>().event::<TripRequested>()).await;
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

/// Reports its whole state in each round.
#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Rounds {
    count: u32,
    guest: String,
}

#[saga("rounds", personal = ["guest"])]
impl Rounds {
    #[step(on = [TripRequested, TripExpired], publishes![Summed, TripExpired])]
    fn next(&mut self, effects: &mut Effects, trip_id: Uuid) {
        self.count += 1;
        effects.publish(Summed { trip_id, bytes: self.count + u32::try_from(self.guest.len()).unwrap() });
        effects.schedule(TripExpired { trip_id }, std::time::Duration::from_hours(1));
    }
}

async fn answer(world: &World, endpoint: &str, request: Value) -> Value {
    serde_json::from_slice(&ask(world, endpoint, request).await).unwrap()
}

async fn apply(world: &World, act: Value) {
    let request = json!({ "act_id": System.draw_id(), "who": "ann", "because": "a test", "act": act });
    assert_eq!(answer(world, "act.apply", request).await["is_in_stream"], true);
}

async fn correct(world: &World, trip_id: Uuid, field: &str, value: &str) {
    let changes = json!([{ "path": [field], "value": value }]);
    let action = json!({ "do": "correct", "saga": "rounds", "key": trip_id, "changes": changes, "personal": [] });
    let mut act = json!({ "flow_id": trip_id, "action": action });
    act["action"]["revision"] = answer(world, "act.preview", act.clone()).await["state"]["revision"].take();
    apply(world, act).await;
}

async fn act_on_timer(world: &World, trip_id: Uuid, kind: &str) {
    let listed = answer(world, "act.list", json!({ "flow_id": trip_id })).await;
    let action = json!({ "do": kind, "key": trip_id, "event_id": listed["scheduled"][0]["event_id"] });
    apply(world, json!({ "flow_id": trip_id, "action": action })).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operators_acts_are_carried_out_at_their_place_in_a_replay() {
    let world = World::start().await;
    let trip_id = Uuid::from_u128(1);
    let running = world.run(service().saga::<Rounds>().event::<TripRequested>()).await;
    running.publish(&[TripRequested { trip_id }]).await.unwrap();
    world.until_count("select count(*) from mesh.inbox", 1).await;
    for ((field, value), steps) in [("count", "10"), ("guest", r#""Lovelace""#)].into_iter().zip(2..) {
        correct(&world, trip_id, field, value).await;
        act_on_timer(&world, trip_id, "fire").await;
        world.until_count("select count(*) from mesh.inbox", steps).await;
    }
    act_on_timer(&world, trip_id, "unschedule").await;
    world.until_published().await;

    let mut flow = capture(&world, trip_id, 0).await;
    let sums = flow.events.iter().filter_map(StoredEvent::decode::<Summed>);
    assert_eq!(Vec::from_iter(sums.map(|summed| summed.bytes)), [1, 11, 20]);
    // The record has the count, so the replay has to correct it. Only the personal value needs a state from the
    // capture.
    let snapshots = flow.states[SERVICE]["mesh.sagas"].as_array().unwrap();
    let counts = Value::from_iter(snapshots.iter().map(|it| it["mesh.value"]["count"].clone()));
    assert_eq!(counts, json!([null, 11]));
    Pseudonyms::new([7; 32], ["guest".to_owned()]).apply(&mut flow).unwrap();
    assert!(!flow.states[SERVICE].to_string().contains("Lovelace"));

    let (database, bed) = TestBed::start(service().saga::<Rounds>()).await.unwrap();
    replay_on(&bed, &flow).await.unwrap();
    let scheduled = sqlx::query_scalar::<_, i64>("select count(*) from mesh.scheduled");
    assert_eq!(scheduled.fetch_one(database.pool()).await.unwrap(), 0);
    running.stop().await.unwrap();
}
