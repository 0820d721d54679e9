//! Tests that the commands read the observer's index, with the permissions of the operator and of the observer.

use async_nats::jetstream;
use rig::PATIENCE;
use sagamesh_testkit::wait;
use serde_json::{Value, json};
use sqlx::{Connection, PgConnection};

use crate::fixtures::{Bare, Event, each, meshctl};

const MONTH: u64 = 30 * 86_400;

async fn run(mesh: &Bare, line: &str) -> Value {
    meshctl(&mut mesh.command(&mesh.nats.url(), &Vec::from_iter(line.split(' '))), &[0, 1]).await
}

/// A command's standard output and standard error.
async fn printed(mesh: &Bare, line: &str) -> [String; 2] {
    let output = mesh.command(&mesh.nats.url(), &Vec::from_iter(line.split(' '))).output().await.unwrap();
    [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap())
}

fn keys(page: &Value) -> Vec<String> {
    each(page["flows"].as_array().unwrap(), "key")
}

/// A flow that starts another, and publishes an event about the key of a third.
fn linked_flows() -> Vec<Event> {
    let mut events = [Event::completed("third", 9), Event::completed("parent", 8)].concat();
    let about_third = Event::new("third", "orders.noted", 7);
    for mut event in Event::completed("child", 7).into_iter().chain([about_third]) {
        let cause = &events.last().unwrap().metadata;
        event.metadata.correlation_id = cause.correlation_id;
        event.metadata.causation_id = Some(cause.id);
        events.push(event);
    }
    events
}

#[tokio::test]
async fn the_index_gives_what_the_stream_gives_also_while_the_observer_lags() {
    let mesh = Bare::start().await;
    let events = linked_flows();
    let (process, api) = mesh.observe(&[]).await;
    api.has_read(mesh.publish(events[..10].to_vec()).await).await;
    let mut database = PgConnection::connect(mesh.database.url()).await.unwrap();
    let mut lock = database.begin().await.unwrap();
    sqlx::query("select from observer.checkpoint for update").execute(&mut *lock).await.unwrap();
    let last = mesh.publish(events[10..].to_vec()).await;

    let read = async || {
        let newest = run(&mesh, "flows list --state completed --limit 2").await;
        assert_eq!(keys(&newest), ["child", "parent"]);
        assert_eq!(keys(&run(&mesh, &format!("flows list --before {}", newest["next"])).await), ["third"]);
        let [captured, _] = printed(&mesh, "capture parent --raw -o -").await;
        let is_captured = Vec::from_iter(events.iter().map(|event| captured.contains(&event.metadata.id.to_string())));
        assert_eq!(is_captured, [vec![false; 4], vec![true; 9]].concat());
        tokio::join!(run(&mesh, "flows show parent"), run(&mesh, "flows show child"), run(&mesh, "flows show third"))
    };
    let lagging = read().await;
    let lag_is_named = wait::until("a word on the lag", PATIENCE, || async {
        let [_, said] = printed(&mesh, "flows show third").await;
        if said.contains("the observer lags by") { Ok(()) } else { Err(said) }
    });
    lag_is_named.await.unwrap();
    lock.rollback().await.unwrap();
    api.has_read(last).await;
    let current = read().await;
    process.kill9().await;
    let from_stream = read().await;
    assert_eq!(current, from_stream);
    assert_eq!(lagging, from_stream);
}

#[tokio::test]
async fn a_flow_that_outlives_the_stream_is_judged_by_the_index_and_not_accused_without_it() {
    let mesh = Bare::start().await;
    let mut created = Event::created("old", MONTH);
    // In Base64 it exceeds the server's max_payload.
    created.body["note"] = "x".repeat(900_000).into();
    let paid = Event::new("old", "payments.payment_processed", 600);
    let (process, api) = mesh.observe(&[]).await;
    api.has_read(mesh.publish([created.clone(), Event::created("idle", MONTH), paid]).await).await;
    let stream = jetstream::new(mesh.nats.admin().await.unwrap()).get_stream("EVT").await.unwrap();
    for sequence in [1, 2] {
        stream.delete_message(sequence).await.unwrap();
    }

    let (shown, stuck, listed, [captured, _], downloaded) = tokio::join!(
        run(&mesh, "flows show old"),
        run(&mesh, "flows stuck --since 14d"),
        run(&mesh, "flows list --since 31d --state stuck"),
        printed(&mesh, "capture --since 31d --type OrderCreated --raw -o -"),
        api.text("/api/v1/flows/old/capture")
    );
    assert!(shown["state"] == "stuck" && shown["facts"][0]["data"] == created.body, "{}", shown["state"]);
    assert_eq!(json!([stuck["groups"][0]["keys"], stuck["flows"], stuck["begun_earlier"]]), json!([["old"], 1, 1]));
    assert_eq!(keys(&listed), ["idle", "old"]);
    let of_any_age = run(&mesh, "flows stuck").await;
    assert_eq!(json!([of_any_age["flows"], of_any_age["begun_earlier"]]), json!([2, 0]));
    assert!([captured, downloaded].iter().all(|file| file.contains(&created.metadata.id.to_string())));

    process.kill9().await;
    let stuck = run(&mesh, "flows stuck --since 14d").await;
    let unjudged = json!([stuck["flows"], stuck["uncovered"], stuck["beginning_expired"], stuck["may_miss_old_flows"]]);
    assert_eq!(unjudged, json!([0, [], 1, true]));
    let [_, said] = printed(&mesh, "flows show idle").await;
    assert!(said.contains("the stream has dropped the events before"), "{said}");
}
