//! Tests a mesh whose declarations come from several owners.

use std::fs;

use rig::travel::{OPERATOR, World};
use rig::{checkout, each, run};
use sagamesh_testkit::{Nats, NatsOptions};
use serde_json::{Value, json};

/// The shop's stream configuration with this size limit.
fn limited(max_bytes: u64) -> Value {
    let mut stream: Value = serde_json::from_slice(&fs::read(checkout("nats/stream.json")).unwrap()).unwrap();
    stream["max_bytes"] = json!(max_bytes);
    stream
}

async fn ask(world: &World, subject: &str, question: Value) -> Value {
    let client = world.nats.admin().await.unwrap();
    let answer = client.request(format!("$JS.API.{subject}"), question.to_string().into()).await.unwrap();
    serde_json::from_slice(&answer.payload).unwrap()
}

async fn max_bytes(world: &World) -> Value {
    ask(world, "STREAM.INFO.EVT", json!({})).await["config"]["max_bytes"].take()
}

#[tokio::test]
async fn the_output_of_nats_info_is_a_declaration() {
    let world = World::new(&OPERATOR).await;
    let bucket = fs::read(checkout("nats/buckets/dead_notifications.json")).unwrap();
    let files = [
        ("travel/nats/stream.json", "STREAM.INFO.EVT"),
        ("travel/nats/consumers/trips.json", "CONSUMER.INFO.EVT.trips"),
        ("travel/nats/buckets/dead_notifications.json", "STREAM.INFO.KV_dead_notifications"),
    ];
    world.write(files[2].0, &serde_json::from_slice(&bucket).unwrap());
    world.expect(0, "travel", "streams apply").await;
    for (file, subject) in files {
        world.write(file, &ask(&world, subject, json!({})).await);
    }
    world.expect(0, "travel", "streams diff").await;

    world.edit(files[0].0, |info| info["config"]["max_bytes"] = json!(50_000_000));
    world.expect(0, "travel", "streams apply").await;
    assert_eq!(max_bytes(&world).await, 50_000_000);
    world.edit(files[0].0, |info| info["max_bytes"] = json!(60_000_000));
    assert!(world.expect(2, "travel", "streams apply").await.err.contains("max_bytes is beside it"));
}

#[tokio::test]
async fn a_second_project_subscribes_and_neither_sees_drift() {
    let world = World::new(&OPERATOR).await;
    world.write("travel/nats/stream.json", &limited(1 << 20));
    world.expect(0, "travel", "streams apply").await;
    world.expect(0, "mailer", "check --only contracts").await;
    world.expect(0, "mailer", "streams apply").await;
    for folder in ["travel", "mailer", "elsewhere"] {
        world.expect(0, folder, "streams diff").await;
        let graph = world.json(0, folder, "graph").await;
        assert_eq!(graph["facts"].as_array().unwrap().len(), 7);
        assert!(graph["speakers"].as_array().unwrap().iter().any(|it| it["service"] == "mailer"), "{folder}: {graph}");
        world.expect(0, folder, "check --only contracts").await;
    }
    assert_eq!(max_bytes(&world).await, 1 << 20, "the default of the second project is not applied");
    let diff = world.json(0, "travel", "streams diff").await;
    assert_eq!(diff["of_others"], json!([{ "kind": "consumer", "name": "mailer", "owner": "mailer" }]));

    // An unowned consumer is drift for the stream's owner. A consumer that is no longer declared is drift for its own owner.
    let stray = json!({ "stream_name": "EVT", "config": { "durable_name": "stray", "ack_policy": "explicit" } });
    ask(&world, "CONSUMER.CREATE.EVT.stray", stray).await;
    world.expect(0, "mailer", "streams diff").await;
    fs::remove_file(world.path("mailer/nats/consumers/mailer.json")).unwrap();
    assert_eq!(world.json(1, "travel", "streams diff").await["unknown_consumers"], json!(["stray"]));
    assert_eq!(world.json(1, "mailer", "streams diff").await["unknown_consumers"], json!(["mailer"]));
}

#[tokio::test]
async fn a_new_consumer_keeps_each_keys_order_and_must_say_where_it_starts_if_there_are_older_events() {
    const MAILER: &str = "mailer/nats/consumers/mailer.json";
    let world = World::new(&OPERATOR).await;
    let applied = async || ask(&world, "CONSUMER.INFO.EVT.mailer", json!({})).await;
    let unstate = || world.edit(MAILER, |config| drop(config.as_object_mut().unwrap().remove("deliver_policy")));
    unstate();
    world.expect(0, "travel", "streams apply").await;
    world.publish("BK-1", &["trips.trip_requested"], json!({})).await;
    world.expect(0, "mailer", "streams plan").await;

    world.publish("BK-2", &["trips.trip_requested", "trips.trip_confirmed"], json!({})).await;
    for verb in ["plan", "apply"] {
        let refusal = world.expect(1, "mailer", &format!("streams {verb}")).await.out;
        assert!(refusal.contains("EVT already holds 1 event(s) for this new consumer"), "{refusal}");
    }
    assert!(applied().await["error"].is_object());
    world.edit(MAILER, |config| config["deliver_policy"] = json!("new"));
    world.expect(0, "mailer", "streams apply").await;

    // The choice holds from then on, also for a consumer that was lost.
    unstate();
    world.expect(0, "mailer", "streams diff").await;
    ask(&world, "CONSUMER.DELETE.EVT.mailer", json!({})).await;
    world.expect(0, "mailer", "streams apply").await;
    let config = applied().await["config"].take();
    assert_eq!(config["deliver_policy"], "new");
    assert_eq!(config["metadata"]["mesh.order"], "across_replicas");
    assert_eq!(config["metadata"]["mesh.key_order"], "across_subscribers");
}

#[tokio::test]
async fn another_owners_asset_is_changed_only_with_take_over() {
    let world = World::new(&OPERATOR).await;
    world.write("travel/nats/stream.json", &limited(1 << 20));
    world.expect(0, "travel", "streams apply --owner helm/prod/travel.v2").await;
    world.write("mailer/nats/stream.json", &limited(2 << 20));
    let refused = world.expect(1, "mailer", "streams apply").await.out;
    assert!(refused.contains("it belongs to helm/prod/travel.v2") && refused.contains("--take-over"), "{refused}");
    assert_eq!(max_bytes(&world).await, 1 << 20);
    assert!(ask(&world, "CONSUMER.INFO.EVT.mailer", json!({})).await["error"].is_object(), "nothing was done");

    world.expect(0, "mailer", "streams apply --take-over").await;
    assert_eq!(max_bytes(&world).await, 2 << 20);
    world.write("travel/nats/stream.json", &limited(3 << 20));
    assert!(
        world.expect(1, "travel", "streams apply --owner helm/prod/travel.v2").await.out.contains("belongs to mailer")
    );

    // Two teams have a service with the same name.
    let rival = fs::read(world.path("travel/nats/consumers/hotels.json")).unwrap();
    fs::write(world.path("mailer/nats/consumers/hotels.json"), rival).unwrap();
    world.edit("mailer/nats/consumers/hotels.json", |config| config["filter_subjects"] = json!(["evt.trips.>"]));
    assert!(world.expect(1, "mailer", "streams apply").await.out.contains("belongs to helm/prod/travel.v2"));
}

#[tokio::test]
async fn a_project_joins_a_mesh_that_has_installed_nothing_and_leaves_its_stream_alone() {
    let world = World::new(&OPERATOR).await;
    world.nats.apply(checkout("nats")).await.unwrap();
    let mut tuned = ask(&world, "STREAM.INFO.EVT", json!({})).await["config"].take();
    tuned["max_bytes"] = json!(1 << 20);
    ask(&world, "STREAM.UPDATE.EVT", tuned).await;
    world.expect(0, "travel", "streams apply").await;
    world.expect(0, "travel", "streams diff").await;
    assert_eq!(max_bytes(&world).await, 1 << 20);
    world.publish("BK-1", &["trips.trip_requested"], json!({})).await;
    let listed = world.expect(0, "elsewhere", "flows list --json").await;
    assert_eq!(each(&serde_json::from_str::<Value>(&listed.out).unwrap()["flows"], "kind"), ["trip"]);
}

#[tokio::test]
async fn contracts_larger_than_a_message_are_installed_whole_and_replaced_whole() {
    let world = World::new(&OPERATOR).await;
    let schema = "travel/contracts/schemas/hotels.hotel_full/v1/r1.schema.json";
    for (description, messages) in [("ü".repeat(600_000), 6), ("No room.".to_owned(), 7)] {
        world.edit(schema, |schema| schema["description"] = json!(description));
        world.expect(0, "travel", "streams apply").await;
        assert!(world.json(0, "elsewhere", "contracts schemas hotels.hotel_full").await["description"] == description);
        // The record, and parts of 256 KiB. The earlier contracts are kept for a rollback.
        assert_eq!(ask(&world, "STREAM.INFO.DECLARATIONS", json!({})).await["state"]["messages"], messages);
    }
}

#[tokio::test]
async fn declarations_are_installed_in_an_account_that_requires_max_bytes() {
    let world = World::new(&OPERATOR).await;
    let hosted =
        json!({ "jetstream": { "max_bytes_required": true }, "users": [{ "user": "tenant", "password": "unused" }] });
    let options = NatsOptions::new().setting("accounts", json!({ "hosted": hosted }));
    let nats = Nats::start(options.setting("no_auth_user", json!("tenant"))).await.unwrap();
    world.write("travel/nats/stream.json", &limited(1 << 20));
    for (folder, line, expected) in [("travel", "streams apply", "travel: installed"), ("elsewhere", "graph", "hotels")]
    {
        let ran = run(world.command(folder, &format!("{line} --nats-url {}", nats.url()))).await;
        assert!(ran.code == 0 && ran.err.is_empty() && ran.out.contains(expected), "{ran:?}");
    }
}
