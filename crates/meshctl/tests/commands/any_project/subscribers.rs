//! Tests the subscribers that `streams apply` declares on a consumer.

use std::fs;

use futures_util::StreamExt;
use protocol::nats::DECLARATIONS_AGE_MAX;
use rig::travel::{OPERATOR, World};
use serde_json::{Value, json};
use tokio::time::Instant;

const ENTRY: &str = "travel/contracts/catalogue/hotels.json";
const CONSUMER: &str = "travel/nats/consumers/hotels.json";
const REQUESTED: &str = "evt.trips.trip_requested.*.*";
const FAILED: &str = "evt.trips.trip_failed.*.*";

async fn ask(world: &World, subject: &str, question: &Value) -> Value {
    let client = world.nats.admin().await.unwrap();
    let answer = client.request(format!("$JS.API.{subject}"), question.to_string().into()).await.unwrap();
    serde_json::from_slice(&answer.payload).unwrap()
}

/// The consumer's subscribers by name, and its sorted filters.
async fn declared(world: &World) -> (Value, Vec<String>) {
    let config = ask(world, "CONSUMER.INFO.EVT.hotels", &json!({})).await["config"].take();
    let entries = config["metadata"].as_object().unwrap().iter().filter_map(|(key, value)| {
        Some((key.strip_prefix("mesh.subscriber.")?.to_owned(), value.as_str()?.parse::<Value>().unwrap()))
    });
    let mut filters: Vec<String> = serde_json::from_value(config["filter_subjects"].clone()).unwrap();
    filters.sort();
    (entries.collect(), filters)
}

/// Publishes an event, and has the consumer deliver it.
async fn deliver(world: &World, code: &str) {
    world.publish(code, &["trips.trip_requested"], json!({})).await;
    let client = world.nats.admin().await.unwrap();
    let inbox = client.new_inbox();
    let mut deliveries = client.subscribe(inbox.clone()).await.unwrap();
    client.publish_with_reply("$JS.API.CONSUMER.MSG.NEXT.EVT.hotels", inbox, "1".into()).await.unwrap();
    assert!(deliveries.next().await.unwrap().subject.starts_with("evt.trips.trip_requested."));
}

/// Adds a second subscriber of an old event, and one of a new event.
fn add_subscribers(world: &World) {
    world.edit(ENTRY, |entry| {
        for (name, on) in [("count-trip", "trips.trip_requested"), ("free-room", "trips.trip_failed")] {
            let reaction = json!({ "subscriber": name, "on": on, "majors": [1], "emits": [] });
            entry["reactions"].as_array_mut().unwrap().push(reaction);
        }
    });
    world.edit(CONSUMER, |config| config["filter_subjects"] = json!([REQUESTED, FAILED]));
}

/// The result of [`add_subscribers`] on a consumer that has delivered one event.
fn with_added() -> (Value, Vec<String>) {
    let subscribers = json!({
        "book-hotel": { "event": "trips.trip_requested", "majors": [1] },
        "count-trip": { "event": "trips.trip_requested", "majors": [1], "since": 2 },
        "free-room": { "event": "trips.trip_failed", "majors": [1], "since": 2 },
    });
    (subscribers, vec![FAILED.to_owned(), REQUESTED.to_owned()])
}

#[tokio::test]
async fn a_subscriber_stays_declared_through_a_rollback_and_a_second_rollout() {
    let world = World::new(&OPERATOR).await;
    world.expect(0, "travel", "streams apply").await;
    deliver(&world, "BK-1").await;
    let old_files = [ENTRY, CONSUMER].map(|file| (world.path(file), fs::read(world.path(file)).unwrap()));
    add_subscribers(&world);
    let earliest_end = Instant::now() + DECLARATIONS_AGE_MAX;
    world.expect(0, "travel", "streams apply").await;
    assert!(Instant::now() >= earliest_end, "a replica may not have read the declarations yet");
    assert_eq!(declared(&world).await, with_added());
    let refused = world.expect(1, "elsewhere", "subscribers retire hotels free-room --yes").await.err;
    assert!(refused.contains("the declarations that travel installed still have hotels/free-room"), "{refused}");

    deliver(&world, "BK-2").await;
    old_files.iter().for_each(|(path, bytes)| fs::write(path, bytes).unwrap());
    let rollback = world.expect(0, "travel", "streams apply").await.out;
    assert!(rollback.contains("`meshctl subscribers retire hotels free-room`"), "{rollback}");
    assert_eq!(declared(&world).await, with_added());
    let kept = ["count-trip", "free-room"].map(|name| json!({ "service": "hotels", "subscriber": name }));
    for folder in ["travel", "elsewhere"] {
        assert_eq!(world.json(0, folder, "streams diff").await["kept_subscribers"], json!(kept));
    }

    add_subscribers(&world);
    assert_eq!(world.json(0, "travel", "streams apply").await["kept_subscribers"], json!([]));
    assert_eq!(declared(&world).await, with_added());

    fs::remove_file(world.path(ENTRY)).unwrap();
    world.edit(CONSUMER, |config| {
        config["filter_subjects"] = json!([REQUESTED]);
        config["description"] = json!("x");
    });
    world.expect(0, "travel", "streams apply").await;
    assert_eq!(declared(&world).await, with_added(), "without a catalogue entry");
}

#[tokio::test]
async fn a_consumer_of_an_earlier_release_is_no_drift_and_its_subscribers_are_adopted() {
    let world = World::new(&OPERATOR).await;
    world.expect(0, "travel", "streams apply").await;
    deliver(&world, "BK-1").await;
    let mut config = ask(&world, "CONSUMER.INFO.EVT.hotels", &json!({})).await["config"].take();
    let one_version = "evt.trips.trip_requested.v1.*";
    config["metadata"] = json!({});
    config["filter_subjects"] = json!([one_version]);
    world.edit(CONSUMER, |config| config["filter_subjects"] = json!([one_version]));
    ask(&world, "CONSUMER.CREATE.EVT.hotels", &json!({ "stream_name": "EVT", "config": config })).await;
    let diff = world.expect(0, "travel", "streams diff").await.out;
    assert!(
        diff.contains(r#"mesh.subscriber.book-hotel: null -> {"event":"trips.trip_requested","majors":[1]}"#),
        "{diff}"
    );
    let of_another_owner = world.expect(0, "travel", "streams plan --owner other").await.out;
    assert!(of_another_owner.contains("consumer hotels: as declared"), "{of_another_owner}");

    add_subscribers(&world);
    world.edit(CONSUMER, |config| config["filter_subjects"] = json!([one_version, FAILED]));
    let applied = world.expect(0, "travel", "streams apply").await.out;
    assert!(!applied.contains("not delivered any more"), "{applied}");
    assert_eq!(declared(&world).await, with_added());
}
