//! A mesh with a publisher, `travel`, and another team's subscriber, `mailer`, and the changes that they make.

use std::fs;

use client::broker::Broker;
use client::target::{NatsTls, Target};
use envelope::Timestamp;
use project::contracts::files::ContractFiles;
use project::contracts::folder::hash;
use project::permissions::user;
use rig::travel::{OPERATOR, World};
use sagamesh_testkit::{Nats, NatsOptions};
use sandbox::users::nats_users;
use serde_json::{Value, json};
use tokio::time::{Duration, interval};

pub(super) const TRIPS: &str = "travel/contracts/catalogue/trips.json";
pub(super) const MAILER: &str = "mailer/contracts/catalogue/mailer.json";
pub(super) const SCHEMA: &str = "travel/contracts/schemas/trips.trip_confirmed/v1/r1.schema.json";
pub(super) const NEED: &str = "mailer/contracts/needs/trip_confirmed.json";

pub(super) async fn deployed() -> World {
    let world = World::new(&OPERATOR).await;
    world.expect(0, "travel", "streams apply").await;
    world.expect(0, "mailer", "streams apply").await;
    world
}

/// A mesh in which `trips` is a Helm release. Returns the flags of its deploy key, which has the permissions that releases without
/// the gate issued.
pub(super) async fn with_release() -> (World, String) {
    let mut world = World::new(&OPERATOR).await;
    let publish = [
        "$JS.API.INFO",
        "$JS.API.STREAM.INFO.EVT",
        "$JS.API.STREAM.INFO.DECLARATIONS",
        "$JS.API.STREAM.MSG.GET.DECLARATIONS",
        "$JS.API.CONSUMER.LIST.EVT",
        "$JS.API.CONSUMER.CREATE.EVT.trips",
        "mesh.ctl._declarations.helm/prod/service/trips.>",
    ];
    let users = [
        user("operator", OPERATOR.map(String::from).into(), vec![">".into()]),
        user("trips-deploy", publish.map(String::from).into(), vec!["_INBOX_trips-deploy.>".into()]),
    ];
    world.nats = Nats::start(NatsOptions::new().users(nats_users(&users))).await.unwrap();
    world.expect(0, "mailer", "streams apply").await;

    let files = ContractFiles::read("travel", &world.path("travel/contracts")).unwrap();
    fs::create_dir_all(world.path("job/nats/consumers")).unwrap();
    fs::copy(world.path("travel/nats/consumers/trips.json"), world.path("job/nats/consumers/trips.json")).unwrap();
    fs::write(world.path("job/mesh.toml"), "[project]\nname = \"trips\"\n").unwrap();
    fs::write(world.path("job/bundle.json"), files.of_service("trips").unwrap().bundle()).unwrap();
    let key = format!("--nats-creds {}", world.nats.creds_file("trips-deploy").unwrap().display());
    world.expect(0, "job", &format!("{JOB} {key} --contracts bundle.json")).await;
    (world, key)
}

pub(super) const JOB: &str = "streams apply --for-service trips --owner helm/prod/service/trips";

/// Makes `trips` publish these versions of `trip_confirmed`.
pub(super) fn publish(world: &World, majors: &[u16]) {
    world.edit(TRIPS, |entry| {
        let events = entry["facts"].as_array_mut().unwrap();
        events.retain(|event| !event["type"].as_str().unwrap().starts_with("trips.trip_confirmed."));
        let event =
            |major| json!({ "type": format!("trips.trip_confirmed.v{major}"), "revision": 1, "outcome": ["end"] });
        events.splice(1..1, majors.iter().map(event));
    });
}

/// Moves `mailer` to version 2.
pub(super) fn read_version_2(world: &World) {
    world.edit(MAILER, |entry| {
        entry["reactions"][0]["majors"] = json!([2]);
        entry["reactions"][0]["lifts"] = json!([1]);
    });
}

pub(super) async fn operator(world: &World) -> Broker {
    let credentials = world.nats.creds_file("operator").unwrap().to_owned().into();
    let origin = "the test".to_owned();
    let target = Target { nats_url: world.nats.url(), credentials, tls: NatsTls::default(), dev: None, origin };
    Broker::connect(&target, "operator").await.unwrap()
}

/// Runs `work` beside the heartbeats of a replica of `mailer` that reads version 1.
pub(super) async fn beside_replica<T>(world: &World, started_at: Timestamp, work: impl Future<Output = T>) -> T {
    let client = world.nats.admin().await.unwrap();
    let heartbeat = json!({
        "kind": "heartbeat", "service": "mailer", "started_at": started_at, "handlers": [{ "subscriber": "send-ticket" }],
        "contract": hash(b"send-ticket trips.trip_confirmed.v1\n").get(..16),
    });
    let mut work = Box::pin(work);
    let mut beats = interval(Duration::from_millis(50));
    loop {
        tokio::select! {
            done = &mut work => return done,
            _ = beats.tick() => client.publish("mesh.ops.mailer", heartbeat.to_string().into()).await.unwrap(),
        }
    }
}

/// The only harm in the report of `plan` or `apply`.
pub(super) fn harm(report: &Value) -> &Value {
    let harms = report["gate"]["harms"].as_array().unwrap();
    assert_eq!(harms.len(), 1, "{report:#}");
    &harms[0]
}

#[track_caller]
pub(super) fn has(text: &str, expected: &str) {
    assert!(text.contains(expected), "no {expected:?} in:\n{text}");
}
