//! Tests the commands on a project other than the shop: in its folder, from elsewhere, and beside a second project.

mod flows;
mod gate;
mod owners;
mod pull;
mod repairs;
mod subscribers;

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use rig::travel::{OPERATOR, World};
use rig::{Project, each, run};
use serde_json::{Value, json};

#[tokio::test]
async fn commands_print_the_same_from_any_folder_as_in_the_project() {
    let world = World::new(&OPERATOR).await;
    let mut in_project = Vec::new();
    let lines = [
        "check --only contracts",
        "graph --format mermaid",
        "graph",
        "contracts schemas",
        "contracts docs",
        "contracts docs --asyncapi",
        "nats permissions",
        "nats keys ../keys",
    ];
    for line in lines {
        in_project.push(world.expect(0, "travel/contracts", &line.replace("../", "../../")).await);
    }
    world.expect(0, "travel", "streams apply").await;
    for (line, expected) in lines.iter().zip(&in_project) {
        let ran = world.expect(0, "elsewhere", line).await;
        assert_eq!((&ran.out, ran.err.as_str(), expected.err.as_str()), (&expected.out, "", ""), "{line}");
        assert!(!ran.out.contains("payments"), "{line}: {}", ran.out);
    }
    assert!(in_project[0].out.ends_with("7 events of 3 services: may be released\n\npassed\n"), "{:?}", in_project[0]);
    let asyncapi: Value = serde_json::from_str(&in_project[5].out).unwrap();
    assert_eq!((&asyncapi["info"]["title"], asyncapi["channels"].as_object().unwrap().len()), (&json!("travel"), 7));
    let users: Value = serde_json::from_str(&in_project[6].out).unwrap();
    assert_eq!(each(&users["users"], "name"), ["flights", "hotels", "trips", "operator"]);

    let doctor = world.json(1, "elsewhere", "doctor").await;
    let mut services = each(&doctor["checks"], "name");
    services.retain(|name| name.starts_with("service "));
    assert_eq!(services, ["service flights", "service hotels", "service trips"]);
    world.expect(0, "elsewhere", "streams diff").await;
    assert!(world.expect(0, "elsewhere", "streams apply").await.out.ends_with("nothing to do\n"));
}

#[tokio::test]
async fn in_a_project_checks_use_its_files_and_not_the_installed_ones() {
    let world = World::new(&OPERATOR).await;
    world.expect(0, "travel", "streams apply").await;
    world.edit("travel/contracts/catalogue/flights.json", |entry| {
        entry["reactions"][1]["on"] = json!("hotels.hotel_ful");
    });
    assert!(world.expect(1, "travel", "check --only contracts").await.out.contains("hotels.hotel_ful,"));
    world.expect(0, "elsewhere", "check").await;
    assert_eq!(world.json(1, "travel", "streams diff").await["declarations"], "outdated");
    assert!(world.expect(1, "travel", "doctor").await.out.contains("those of travel have changed since"));
}

#[tokio::test]
async fn without_a_project_or_mesh_a_command_asks_for_a_project() {
    let world = World::new(&OPERATOR).await;
    for line in ["graph", "check", "nats permissions --check", "contracts docs", "demo", "dev"] {
        let ran = run(world.command("elsewhere", line)).await;
        assert!(ran.code == 2 && ran.err.contains("name a project with --project"), "{line}: {ran:?}");
    }
}

#[tokio::test]
async fn run_starts_the_release_build_in_the_target_directory_that_cargo_is_configured_with() {
    let project = Project::new("depot");
    project.write("Cargo.toml", "[package]\nname = 'depot'\nedition = '2024'\n");
    project.write("src/main.rs", "fn main() {}\n");
    project.write("mesh.toml", "project.name = 'depot'\nservices.depot.database = false\n");
    project.write(".cargo/config.toml", "build.target-dir = 'out'\n");
    for target in ["out", "target"] {
        let program = format!("{target}/release/depot");
        project.write(&program, &format!("#!/bin/sh\necho {target} > started\n"));
        fs::set_permissions(project.root.join(program), Permissions::from_mode(0o755)).unwrap();
    }
    let mut run = project.meshctl("run depot");
    let ran = run.env_remove("CARGO_TARGET_DIR").env_remove("CARGO_BUILD_TARGET_DIR").output().await.unwrap();
    assert_eq!(project.read("started"), "out\n", "{ran:?}");
}
