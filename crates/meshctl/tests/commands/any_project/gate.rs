//! Tests that `streams plan` and `streams apply` refuse the deployments that harm a subscriber, and no others.

mod retire;
mod teams;

use std::fs;
use std::time::Duration;

use client::declarations::{Record, Submission, store};
use envelope::Timestamp;
use project::Project;
use rig::travel::{OPERATOR, World};
use rig::{each, run};
use serde_json::json;

use teams::{
    JOB, MAILER, NEED, SCHEMA, TRIPS, beside_replica, deployed, harm, has, operator, publish, read_version_2,
    with_release,
};

const CUT_OFF: &str = "mailer/send-ticket reads trips.trip_confirmed.v1, which trips does not publish";

#[tokio::test]
async fn a_dropped_version_is_refused_until_its_own_hash_overrides_that() {
    let world = deployed().await;
    let broker = operator(&world).await;
    let before = store::read(&broker).await.unwrap();
    publish(&world, &[2]);
    world.edit("travel/nats/consumers/trips.json", |config| config["description"] = json!("new"));
    let refusal = world.expect(1, "travel", "streams apply").await.out;
    has(&refusal, CUT_OFF);
    has(&refusal, "safe sequence: deploy trips with both versions");
    assert_eq!(store::read(&broker).await.unwrap(), before);
    assert!(broker.consumer_info("EVT", "trips").await.unwrap().config["description"].is_null());

    let plan = world.json(1, "travel", "streams plan").await;
    let hash = harm(&plan)["hash"].as_str().unwrap();
    world.expect(2, "travel", "streams apply --override true").await;
    for (major, code) in [(3, 1), (2, 0)] {
        publish(&world, &[major]);
        world.expect(code, "travel", &format!("streams apply --override {hash}")).await;
    }
    // The harm exists now, and blocks no further change.
    publish(&world, &[2, 3]);
    world.expect(0, "travel", "streams apply").await;
    let doctor = world.expect(1, "elsewhere", "doctor").await.out;
    has(&doctor, &format!("FAILED   contracts: {CUT_OFF}"));
    has(&doctor, &format!("override: travel applied {hash} of trips"));
}

#[tokio::test]
async fn check_fails_for_a_deployment_that_would_be_refused_and_changes_nothing() {
    let world = deployed().await;
    let broker = operator(&world).await;
    let before = store::read(&broker).await.unwrap();
    let check = "check --only contracts,deployment";
    assert!(world.expect(0, "travel", check).await.out.ends_with("\npassed\n"));

    // Contracts that fit together can still be unsafe to deploy.
    world.edit(MAILER, |entry| entry["reactions"][0]["subscriber"] = json!("mail-ticket"));
    let refusal = world.expect(1, "mailer", check).await.out;
    has(&refusal, "mailer/send-ticket");
    assert!(refusal.ends_with("\nfailed: the deployment\n"), "{refusal}");
    assert_eq!(store::read(&broker).await.unwrap(), before);

    let report = world.json(0, "elsewhere", "check").await;
    assert_eq!(each(&report["unchecked"], "part"), ["generated", "deployment"]);
    has(&world.expect(2, "elsewhere", check).await.err, "cannot check the deployment");
}

#[tokio::test]
async fn each_kind_of_harm_is_refused_except_in_a_private_mesh() {
    let world = deployed().await;
    for (file, pointer, value, expected) in [
        (SCHEMA, "/required", json!([]), "body.code is relied on and not guaranteed"),
        (SCHEMA, "/properties/code/type", json!("integer"), "body.code is read as \"string\""),
        (SCHEMA, "/x-event/key", json!("other"), "x-event.key was"),
        (TRIPS, "/actions", json!([]), "trips.trip_requested, which trips no longer publishes"),
        (NEED, "/required", json!(["seat"]), "body.seat is relied on"),
        (MAILER, "/reactions/0/majors", json!([2]), "then deploy mailer"),
        (MAILER, "/reactions/0/subscriber", json!("mail-ticket"), "mailer/send-ticket"),
    ] {
        let saved = fs::read(world.path(file)).unwrap();
        world.edit(file, |content| *content.pointer_mut(pointer).unwrap() = value);
        has(&world.expect(1, file.split('/').next().unwrap(), "streams plan").await.out, expected);
        fs::write(world.path(file), saved).unwrap();
    }
    publish(&world, &[2]);
    let of_dev = Submission::of_run(&Project::load(&world.path("travel")).unwrap(), &[]).unwrap();
    assert_eq!(deploy::install(&operator(&world).await, &of_dev).await.unwrap().applied, Some(true));
}

#[tokio::test]
async fn a_reader_of_an_optional_field_may_come_first_and_then_keeps_the_field_and_its_format() {
    let world = deployed().await;
    world.edit(NEED, |need| need["properties"]["due"] = json!({ "type": "string" }));
    world.expect(0, "mailer", "streams apply").await;
    let with_format = |format: &str| {
        world.edit(SCHEMA, |schema| schema["properties"]["due"] = json!({ "type": "string", "format": format }));
    };
    with_format("date");
    world.expect(0, "travel", "streams apply").await;
    with_format("date-time");
    has(&world.expect(1, "travel", "streams apply").await.out, r#"body.due is read with format "date""#);
    world.edit(SCHEMA, |schema| drop(schema["properties"].as_object_mut().unwrap().remove("due")));
    has(&world.expect(1, "travel", "streams plan").await.out, "body.due is read and does not exist");
}

#[tokio::test]
async fn a_revert_that_cuts_off_a_subscriber_fails_a_plan_and_passes_a_releases_check() {
    let world = World::new(&OPERATOR).await;
    let as_release = "--owner helm/prod/travel";
    for majors in [&[1][..], &[1, 2]] {
        publish(&world, majors);
        world.expect(0, "travel", &format!("streams apply {as_release}")).await;
    }
    read_version_2(&world);
    world.edit(MAILER, |entry| entry["reactions"][0]["lifts"] = json!([]));
    world.expect(0, "mailer", "streams apply").await;
    publish(&world, &[1]);
    assert_eq!(harm(&world.json(1, "travel", "streams plan").await)["decision"], "refused");
    assert_eq!(harm(&world.json(0, "travel", &format!("streams plan {as_release}")).await)["decision"], "rollback");
}

#[tokio::test]
async fn a_declaration_is_accepted_again_for_fourteen_days() {
    let world = World::new(&OPERATOR).await;
    for majors in [&[2][..], &[1, 2]] {
        publish(&world, majors);
        world.expect(0, "travel", "streams apply").await;
    }
    world.expect(0, "mailer", "streams apply").await;
    publish(&world, &[2]);
    let broker = operator(&world).await;
    for (days, code, decision) in [(15, 1, "refused"), (13, 0, "rollback")] {
        let snapshot = store::snapshot(&broker).await.unwrap();
        let mut record = snapshot.installed.record("travel").unwrap().clone();
        record.history.earlier[0].replaced_at =
            Timestamp::from_offset(snapshot.at.as_offset() - Duration::from_hours(24 * days));
        assert!(store::write(&broker, &record, None, &snapshot.installed).await.unwrap());
        assert_eq!(harm(&world.json(code, "travel", "streams apply").await)["decision"], decision);
    }
}

#[tokio::test]
async fn of_two_conflicting_deployments_at_once_one_passes() {
    let world = World::new(&OPERATOR).await;
    world.expect(0, "travel", "streams apply").await;
    publish(&world, &[2]);
    let key = world.nats.creds_file("operator").unwrap().display();
    let line = format!("streams apply --nats-url {} --nats-creds {key}", world.nats.url());
    let (travel, mailer) = tokio::join!(run(world.command("travel", &line)), run(world.command("mailer", &line)));
    assert_eq!(travel.code + mailer.code, 1, "{travel:?}\n{mailer:?}");
    let broker = operator(&world).await;
    assert_eq!(broker.consumer_info("EVT", "mailer").await.is_ok(), mailer.code == 0);

    // On one connection, both writers read before either writes.
    let seen = store::read(&broker).await.unwrap();
    let write = async |owner: &str| {
        store::write(&broker, &Record { owner: owner.to_owned(), ..seen.0[0].clone() }, None, &seen).await.unwrap()
    };
    let (first, second) = tokio::join!(write("first"), write("second"));
    assert_ne!(first, second);
}

#[tokio::test]
async fn the_needs_of_old_replicas_count_until_they_are_gone() {
    let (world, key) = with_release().await;
    let broker = operator(&world).await;
    let now = async || store::snapshot(&broker).await.unwrap().at;
    let plan = async |code| world.expect(code, "travel", "streams plan").await.out;

    // Only its start tells that a replica still reads a field.
    let early = now().await;
    world.write(NEED, &json!({ "type": "object" }));
    world.expect(0, "mailer", "streams apply").await;
    world.edit(SCHEMA, |schema| schema["required"] = json!([]));
    has(&beside_replica(&world, early, plan(1)).await, "replicas of mailer still run");
    beside_replica(&world, now().await, plan(0)).await;

    // Its subscriptions tell that it still reads a version, even after a restart.
    read_version_2(&world);
    world.expect(0, "mailer", "streams apply").await;
    publish(&world, &[2]);
    has(&beside_replica(&world, now().await, plan(1)).await, CUT_OFF);
    let with_old_key = world.expect(1, "travel", &format!("streams plan --for-service trips {key}")).await;
    has(&with_old_key.out, "this key cannot see whether its replicas are gone");
}

#[tokio::test]
async fn a_project_is_checked_against_its_releases_with_a_deploy_key() {
    let (world, key) = with_release().await;
    let check = format!("check --only contracts --nats-url {} {key}", world.nats.url());
    has(&world.expect(0, "travel", &check).await.out, "7 events of 3 services");
    world.edit("travel/nats/consumers/trips.json", |config| config["description"] = json!("new"));
    let plan = world.json(0, "travel", "streams plan").await;
    assert!(plan["gate"]["changed"]["trips"].is_null(), "the bundle has the project's hash: {plan:#}");
    world.edit(SCHEMA, |schema| schema["required"] = json!([]));
    has(&world.expect(1, "travel", &check).await.out, "mailer of trips.trip_confirmed.v1: body.code");
    let refusal = world.json(1, "travel", &format!("streams apply --for-service trips {key}")).await;
    assert_eq!(harm(&refusal)["subscriber"], "send-ticket");

    // The values of an earlier release have only the catalogue entry.
    let entry = "job/contracts/catalogue/trips.json";
    world.write(entry, &json!({}));
    fs::copy(world.path(TRIPS), world.path(entry)).unwrap();
    world.edit(entry, |entry| entry["needs"] = json!({ "hotels.hotel_booked.v1": "needs/absent.json" }));
    assert_eq!(world.json(0, "job", &format!("{JOB} {key}")).await["gate"]["unchecked"], json!(["trips"]));
    let findings = world.json(1, "elsewhere", "check").await["contracts"]["findings"].take();
    let rules = each(&findings, "rule");
    assert!(rules.contains(&"unchecked") && !rules.contains(&"need") && !rules.contains(&"no-schema"), "{findings:#}");
}

#[tokio::test]
async fn a_deploy_key_frees_the_contracts_that_leave_the_history() {
    let (world, key) = with_release().await;
    let broker = operator(&world).await;
    let mut sizes = Vec::new();
    for round in 0..12 {
        let description = if round == 0 { "x".repeat(200_000) } else { round.to_string() };
        world.edit(SCHEMA, |schema| schema["description"] = json!(description));
        world.expect(0, "travel", &format!("streams apply --for-service trips {key}")).await;
        sizes.push(broker.stream_info(store::STREAM).await.unwrap().state.bytes);
    }
    assert!(sizes[10] > 200_000 && sizes[11] < 200_000, "{sizes:?}");
}

#[tokio::test]
async fn a_deployment_that_the_server_rejects_is_not_left_on_record() {
    let (world, key) = with_release().await;
    let broker = operator(&world).await;
    let before = store::read(&broker).await.unwrap();
    // The key may create only its own consumer.
    fs::copy(world.path("travel/nats/consumers/hotels.json"), world.path("job/nats/consumers/hotels.json")).unwrap();
    has(&world.expect(1, "job", &format!("{JOB} {key} --contracts bundle.json")).await.err, "consumer hotels");
    assert_eq!(store::read(&broker).await.unwrap(), before);
}

#[tokio::test]
async fn a_check_fails_if_it_cannot_read_the_mesh_that_was_named() {
    let world = World::new(&["mesh.ctl.>"]).await;
    let lines = ["check --only contracts", "check --only deployment", "streams plan"];
    for line in lines {
        has(&world.expect(1, "travel", line).await.err, "cannot read the installed declarations");
    }
    world.nats.term().await.unwrap();
    for line in lines {
        world.expect(3, "travel", line).await;
    }
}
