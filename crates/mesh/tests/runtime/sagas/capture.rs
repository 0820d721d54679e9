//! Captures and replays of saga state, in a service without a `Replay`.

use envelope::RawMessage;
use mesh::StoredEvent;
use mesh::clock::{Clock, System};
use mesh::testing::TestBed;
use replay::protocol::{CaptureReply, CaptureRequest};
use replay::{Flow, Header, Pseudonyms, file};
use serde_json::{Value, json};
use testkit::wait;
use uuid::Uuid;

use super::{Tally, added, fresh};
use crate::probe::{SERVICE, service};
use crate::world::{PATIENCE, Stored, World};

async fn ask(world: &World, endpoint: &str, request: Value) -> Vec<u8> {
    let client = world.nats.admin().await.unwrap();
    let ask = || client.request(format!("mesh.ctl.{SERVICE}.{endpoint}"), request.to_string().into());
    wait::until(endpoint, PATIENCE, ask).await.unwrap().payload.into()
}

async fn capture(world: &World, id: Uuid) -> Flow {
    let event = |Stored { sequence, subject, headers, body }| {
        let headers = headers.iter().map(|(name, values)| (name.to_string(), values[0].to_string())).collect();
        StoredEvent::new(RawMessage { subject, headers, body }, sequence, System.now()).unwrap()
    };
    let events = world.stored().await.into_iter().map(event).filter(|it| it.metadata().correlation_id == id);
    let events: Vec<_> = events.collect();
    let reply = ask(world, "capture", json!(CaptureRequest { flows: vec![events.clone()] })).await;
    let part = serde_json::from_slice::<CaptureReply>(&reply).unwrap().flows.remove(0);
    let deliveries = part.deliveries.into_iter().map(|(it, _)| it).filter(|it| it.ending.is_failure()).collect();
    Flow { id, states: [(SERVICE.to_owned(), part.state.unwrap())].into(), events, deliveries, turns: Vec::new() }
}

async fn replay(flow: &Flow) -> anyhow::Result<()> {
    let (selection, pseudonyms, gaps, mut counts) = Default::default();
    let builds = [(SERVICE.to_owned(), "test".to_owned())].into();
    let folder = testkit::scratch::dir("sagas")?;
    let mut out = std::fs::File::create(folder.path().join("flow.jsonl"))?;
    file::write_header(&mut out, &Header { time: System.now(), selection, builds, pseudonyms, gaps })?;
    file::write_flow(&mut out, flow, &mut counts)?;
    file::write_end(&mut out, counts)?;
    let (_database, bed) = TestBed::start(service().saga::<Tally>()).await?;
    bed.replay(folder.path().join("flow.jsonl")).await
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

    let mut interleaved = capture(&world, Uuid::from_u128(2)).await;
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

    let dead_lettered = capture(&world, Uuid::from_u128(3)).await;
    for mut flow in [interleaved, dead_lettered] {
        replay(&flow).await.unwrap();
        flow.states.clear();
        replay(&flow).await.unwrap_err();
    }
    running.stop().await.unwrap();
}
