//! Tests `contracts pull`, and the commands that work offline from its files.

mod types;

use std::fs;
use std::process::Command;

use rig::travel::{OPERATOR, World};
use serde_json::{Value, json};

const TRIPS: &str = "travel/contracts/catalogue/trips.json";
const MAILER: &str = "mailer/contracts/catalogue/mailer.json";
const CONFIRMED: &str = "travel/contracts/schemas/trips.trip_confirmed";
const UP_TO_DATE: &str = "the pulled contracts are up to date\n";

/// Runs a command without a mesh, and returns all that it has printed.
async fn offline(world: &World, code: i32, folder: &str, line: &str) -> String {
    let mut command = world.command(folder, line);
    if line.contains("file://") {
        command.env("PATH", std::env::var_os("PATH").unwrap());
    }
    rig::expect(code, command).await.printed()
}

fn read(world: &World, name: &str) -> String {
    fs::read_to_string(world.path(name)).unwrap()
}

/// Makes `trips` publish only this version of `trip_confirmed`, with these fields beside its key.
fn release(world: &World, major: u16, revision: u16, mut fields: Value) {
    let event_type = format!("trips.trip_confirmed.v{major}");
    fields["code"] = json!({ "type": "string", "pattern": "^BK-" });
    let schema = json!({
        "$id": format!("urn:mesh:schema:trips.trip_confirmed:{major}:{revision}"), "type": "object",
        "x-event": { "type": event_type, "publisher": "trips", "key": "code" },
        "properties": fields, "required": ["code"],
    });
    world.write(&format!("{CONFIRMED}/v{major}/r{revision}.schema.json"), &schema);
    world.edit(TRIPS, |entry| {
        entry["facts"][1] = json!({ "type": event_type, "revision": revision, "outcome": ["end"] });
    });
}

#[tokio::test]
async fn a_mesh_a_repository_and_a_folder_give_the_same_files() {
    let world = World::new(&OPERATOR).await;
    offline(&world, 1, "mailer", "check --only contracts").await;
    world.expect(2, "mailer", "contracts pull").await;
    world.write("travel/contracts/roles.json", &json!({ "rests": ["hotels.hotel_booked"] }));
    world.expect(0, "travel", "streams apply").await;
    world.expect(0, "mailer", "streams apply").await;
    let pulled = world.expect(0, "mailer", "contracts pull").await.out;
    assert!(pulled.contains("added   trips.trip_confirmed.v1") && !pulled.contains("mailer"), "{pulled}");
    assert!(read(&world, "mailer/contracts/pulled/hotels/roles.json").contains("hotels.hotel_booked"));
    world.expect(0, "mailer", "streams diff").await;
    offline(&world, 0, "mailer", "check --only contracts").await;

    for line in ["init", "add travel", "-c user.name=A -c user.email=a@example.org commit -m A", "tag one"] {
        let mut git = Command::new("git");
        git.args(line.split(' ')).current_dir(world.path("")).env("GIT_CONFIG_GLOBAL", "/dev/null");
        assert!(git.output().unwrap().status.success(), "{line}");
    }
    let from_git = format!("contracts pull file://{}", world.path("").display());
    offline(&world, 3, "mailer", &format!("{from_git}#two:travel")).await;
    for line in [&format!("{from_git}#one:travel"), "contracts pull ../travel"] {
        let pulled = offline(&world, 0, "mailer", line).await;
        assert!(pulled.starts_with(UP_TO_DATE), "{line}: {pulled}");
    }

    release(&world, 1, 2, json!({ "seat": { "type": "string" } }));
    fs::remove_file(world.path("travel/contracts/catalogue/hotels.json")).unwrap();
    let pulled = offline(&world, 0, "mailer/contracts", "contracts pull").await;
    assert!(pulled.contains("updated trips.trip_confirmed.v1: revision 2, new fields: seat\n"), "{pulled}");
    assert!(pulled.contains("removed service hotels") && !world.path("mailer/contracts/pulled/hotels").exists());
}

#[tokio::test]
async fn a_name_that_would_leave_its_folder_is_refused_and_nothing_is_written() {
    let world = World::new(&OPERATOR).await;
    let sound = read(&world, TRIPS);
    for (field, value, why) in [
        ("service", json!("../trips"), "cannot name a service"),
        ("needs", json!({ "hotels.hotel_booked.v1": "../nats/consumers/trips.json" }), "inside its contracts"),
    ] {
        fs::write(world.path(TRIPS), &sound).unwrap();
        world.edit(TRIPS, |entry| entry[field] = value);
        assert!(offline(&world, 2, "mailer", "contracts pull ../travel").await.contains(why));
        assert!(!world.path("mailer/contracts/pulled").exists());
    }
}

#[tokio::test]
async fn a_file_of_more_than_four_mebibytes_is_refused_unread() {
    let world = World::new(&OPERATOR).await;
    let schema = format!("{CONFIRMED}/v1/r1.schema.json");
    fs::File::options().write(true).open(world.path(&schema)).unwrap().set_len((4 << 20) + 1).unwrap();
    let refusal = offline(&world, 2, "mailer", "contracts pull ../travel").await;
    assert!(refusal.contains("r1.schema.json is too large") && refusal.contains("4 MiB"), "{refusal}");
}

#[tokio::test]
async fn a_check_needs_the_publisher_and_not_the_publishers_publishers() {
    let world = World::new(&OPERATOR).await;
    // A publisher does answer for the subscribers of its own events.
    for (event, code) in [("trips.trip_dropped", 1), ("trips.trip_confirmed", 0)] {
        world.edit(MAILER, |entry| entry["reactions"][0]["on"] = json!(event));
        offline(&world, 0, "travel", "contracts pull ../mailer").await;
        offline(&world, code, "travel", "check --only contracts").await;
    }
    // Only the events of these two services lead to the one that `mailer` reads.
    for service in ["flights", "hotels"] {
        fs::remove_file(world.path(&format!("travel/contracts/catalogue/{service}.json"))).unwrap();
    }
    offline(&world, 0, "mailer", "contracts pull ../travel").await;
    for (major, code) in [(1, 0), (2, 1)] {
        world.edit(MAILER, |entry| entry["reactions"][0]["majors"] = json!([major]));
        for line in ["check --only contracts", "check --dir contracts --dir ../travel/contracts"] {
            offline(&world, code, "mailer", line).await;
        }
    }
}

#[tokio::test]
async fn check_and_docs_show_that_a_late_subscriber_misses_a_stored_version() {
    let world = World::new(&OPERATOR).await;
    release(&world, 2, 1, json!({}));
    world.edit(MAILER, |entry| entry["reactions"][0]["majors"] = json!([2]));
    for (lifts, retired, is_warned, of_version_1) in [
        (json!([]), json!([]), true, json!([])),
        (json!([1]), json!([]), false, json!(["mailer/send-ticket (by upcast)"])),
        (json!([]), json!(["trips.trip_confirmed.v1"]), false, json!([])),
    ] {
        world.edit(MAILER, |entry| entry["reactions"][0]["lifts"] = lifts);
        world.write("travel/contracts/retired.json", &retired);
        offline(&world, 0, "mailer", "contracts pull ../travel").await;
        let checked = offline(&world, 0, "mailer", "check --only contracts").await;
        assert_eq!(checked.contains("does not upcast version 1 of trips.trip_confirmed"), is_warned, "{checked}");
        let docs: Value = offline(&world, 0, "mailer", "contracts docs --json").await.parse().unwrap();
        let versions = docs["facts"].as_array().unwrap().iter().filter(|event| event["name"] == "TripConfirmed");
        let readers = Vec::from_iter(versions.map(|event| event["heard_by"].clone()));
        assert_eq!(readers, [of_version_1, json!(["mailer/send-ticket"])]);
    }
}
