//! Scaffold tests that need no compiler. `tests/scaffold.rs` builds and runs the generated code.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use clap::Parser;
use cli_base::outcome::Failure;

use super::manifest::{self, Origin};
use super::source_file::{add_call, add_item};
use super::*;

/// The part of the command line that is tested here.
#[derive(Parser)]
struct Line {
    #[command(flatten)]
    selection: Selection,
    #[command(subcommand)]
    command: Scaffold,
}

#[derive(Subcommand)]
enum Scaffold {
    Init(Init),
    New(New),
}

async fn meshctl(line: &str, folder: &Path) -> anyhow::Result<Outcome> {
    let checkout = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
    let folder = folder.to_str().unwrap();
    let last = if line == "init" { [folder, "--mesh", checkout] } else { ["--project", folder, "--no-sync"] };
    let Line { selection, command } = Line::try_parse_from(["meshctl"].into_iter().chain(line.split(' ')).chain(last))?;
    match command {
        Scaffold::Init(init) => init.run(Format::Text),
        Scaffold::New(new) => new.run(&selection, Format::Text).await,
    }
}

fn files(folder: &Path) -> BTreeMap<PathBuf, String> {
    let of = |path: PathBuf| {
        if path.is_dir() { files(&path) } else { [(path.clone(), fs::read_to_string(path).unwrap())].into() }
    };
    fs::read_dir(folder).unwrap().flat_map(|entry| of(entry.unwrap().path())).collect()
}

async fn travel() -> (tempfile::TempDir, PathBuf) {
    let parent = tempfile::tempdir().unwrap();
    let folder = parent.path().join("My Travel");
    meshctl("init", &folder).await.unwrap();
    (parent, folder)
}

#[tokio::test]
async fn the_example_is_named_after_its_folder() {
    let (_parent, folder) = travel().await;
    assert_eq!(Project::load(&folder).unwrap().name, "my-travel");
}

#[tokio::test]
async fn init_writes_nothing_when_one_file_exists() {
    for existing in ["README.md", "services/trips/src/main.rs", "nats/users.json"] {
        let parent = tempfile::tempdir().unwrap();
        let folder = parent.path().join("travel");
        fs::create_dir_all(folder.join(existing).parent().unwrap()).unwrap();
        fs::write(folder.join(existing), "mine").unwrap();
        let refused = meshctl("init", &folder).await.unwrap_err();
        assert!(matches!(refused.downcast_ref(), Some(Failure::Usage(_))), "{refused}");
        assert_eq!(files(&folder), [(folder.join(existing), "mine".to_owned())].into());
    }
}

#[tokio::test]
async fn new_changes_nothing_when_it_refuses() {
    let (_parent, folder) = travel().await;
    let before = files(&folder);
    for (line, why) in [
        ("new service trips", "has a service `trips` already"),
        ("new service operator", "is reserved"),
        ("new service Flows", "is reserved by the catalogue's flows.json"),
        ("new service no", "is reserved by YAML"),
        ("new service mesh-observer", "is reserved by the NATS user of the observer"),
        ("new service trips-deploy", "would share a Secret"),
        ("new event String --service trips", "choose another name"),
        ("new subscriber ok --service trips --on FlightBooked", "`Ok` is taken"),
        ("new service ../up", "begin with a letter"),
        ("new event trip-requested --service trips", "has a `TripRequested` already"),
        ("new event Moved --service cars", "its services are flights, hotels, trips"),
        ("new subscriber book-hotel --service hotels --on FlightBooked", "has a subscriber `book-hotel` already"),
        ("new subscriber request-trip --service trips --on FlightBooked", "request_trip.rs"),
        ("new subscriber match --service trips --on FlightBooked", "choose another name"),
        ("new subscriber note --service trips --on FlightBoked", "its events are flights.flight_booked"),
        ("new subscriber note --service trips --on hotels.room_booked", "add --from"),
        ("new saga trip --service trips --on TripRequested --join FlightBooked", "has a `TripExpired` already"),
        ("new saga tour --service trips --on TripRequested --join HotelBooked,hotel_booked", "is named twice"),
        ("new saga tour --service trips --on TripRequested --join CarBooked", "has no event `CarBooked`"),
        ("new saga effects --service trips --on TripRequested --join HotelBooked", "`Effects` is taken"),
    ] {
        let refused = meshctl(line, &folder).await.unwrap_err().to_string();
        assert!(refused.contains(why), "{line}: {refused}");
        assert_eq!(files(&folder), before, "{line}");
    }
}

#[tokio::test]
async fn an_edited_file_keeps_its_lines_bom_and_line_endings() {
    let (_parent, folder) = travel().await;
    let main = folder.join("services/trips/src/main.rs");
    let saved = format!("\u{feff}{}", fs::read_to_string(&main).unwrap().replace('\n', "\r\n"));
    fs::write(&main, &saved).unwrap();
    meshctl("new subscriber NoteRoom --service trips --on hotels.room_booked --key bookingCode", &folder)
        .await
        .unwrap();
    let added = ["mod note_room;\r\n", "        .subscribe(note_room::NoteRoom)\r\n"];
    let edited = fs::read_to_string(&main).unwrap();
    assert!(added.iter().all(|line| edited.contains(line)), "{edited}");
    assert_eq!(added.iter().fold(edited, |text, line| text.replace(line, "")), saved);
    let event = fs::read_to_string(folder.join("events/src/room_booked.rs")).unwrap();
    assert!(event.contains("key = booking_code") && event.contains(r#"rename = "bookingCode""#), "{event}");
}

#[tokio::test]
async fn a_service_is_added_to_a_workspace_without_axum_and_to_a_file_in_utf_16() {
    let (_parent, folder) = travel().await;
    let read = |path: &str| fs::read_to_string(folder.join(path)).unwrap();
    fs::write(folder.join("Cargo.toml"), read("Cargo.toml").replace("\naxum = ", "\n# axum = ")).unwrap();
    let saved = format!("\u{feff}{}", read("mesh.toml"));
    fs::write(folder.join("mesh.toml"), saved.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();
    meshctl("new service cars", &folder).await.unwrap();
    let manifest = read("services/cars/Cargo.toml");
    assert!(manifest.contains("anyhow") && !manifest.contains("axum"), "{manifest}");
    assert_eq!(
        Project::load(&folder).unwrap().service_names().collect::<Vec<_>>(),
        ["cars", "flights", "hotels", "trips"]
    );
}

#[tokio::test]
async fn a_foreign_event_with_a_taken_name_is_prefixed_with_its_domain() {
    let (_parent, folder) = travel().await;
    for (subscriber, event, expected) in [
        ("a", "rooms.created", "Created"),
        ("b", "cars.created", "CarsCreated"),
        ("c", "cars.created", "CarsCreated"),
        ("d", "games.match", "GamesMatch"),
        ("e", "mail.received", "Received as ReceivedEvent"),
    ] {
        meshctl(&format!("new subscriber {subscriber} --service trips --on {event} --key id"), &folder).await.unwrap();
        let code = fs::read_to_string(folder.join(format!("services/trips/src/{subscriber}.rs"))).unwrap();
        assert!(code.contains(&format!("use events::{expected};")), "{code}");
    }
}

#[test]
fn an_item_goes_below_the_header_and_not_under_an_attribute() {
    for (before, after) in [
        ("//! A.\n", "//! A.\n\nmod b;\n"),
        ("use a::A;\n", "mod b;\n\nuse a::A;\n"),
        ("#![warn(\n    x\n)]\n/// F.\nfn f() {}\n", "#![warn(\n    x\n)]\n\nmod b;\n\n/// F.\nfn f() {}\n"),
        ("mod a;\n#[cfg(test)]\nmod tests;\n", "mod a;\nmod b;\n#[cfg(test)]\nmod tests;\n"),
    ] {
        assert_eq!(add_item(before, "mod ", "mod b;"), after);
    }
}

#[test]
fn a_call_is_added_after_the_named_services_constructor() {
    let code = "// Service::new(\"b\")\nService::new(\"a\", f()); Service::new(\n\"b\", env!(\"V\"), g(())).main()";
    assert!(add_call(code, "b", ".x()").unwrap().ends_with("g(()))\n        .x().main()"));
}

#[test]
fn a_project_requires_this_version_from_a_registry() {
    let manifest: toml::Table = manifest::of("travel", &Origin::Registry).parse().unwrap();
    for name in ["sagamesh", "sagamesh-contracts", "sagamesh-testkit"] {
        let dependency = &manifest["workspace"]["dependencies"][name];
        assert_eq!(dependency["version"].as_str(), Some(env!("CARGO_PKG_VERSION")));
    }
}

#[test]
fn a_project_names_the_mesh_by_git_and_has_our_features_and_profile() {
    let origin = Origin::choose(Some("ssh://git@example.org/mesh.git#0a1b")).unwrap();
    let theirs: toml::Table = manifest::of("travel", &origin).parse().unwrap();
    let mut ours: toml::Table = include_str!("../../embedded/workspace.toml").parse().unwrap();
    for package in ["libmimalloc-sys", "sagamesh-ordering"] {
        ours["profile"]["dev"]["package"].as_table_mut().unwrap().remove(package);
    }
    assert!(!manifest::of("travel", &origin).contains("checkout"), "a comment is for our maintainers");
    assert_eq!(theirs["profile"], ours["profile"]);
    let dependencies = theirs["workspace"]["dependencies"].as_table().unwrap();
    assert_eq!(dependencies.len(), 13);
    for (name, dependency) in dependencies {
        match name.as_str() {
            "events" => assert_eq!(dependency["path"].as_str(), Some("events")),
            "sagamesh" | "sagamesh-testkit" => {
                let expected = r#"{ default-features = false, git = "ssh://git@example.org/mesh.git", rev = "0a1b" }"#;
                assert_eq!(dependency.to_string(), expected);
            }
            "sagamesh-contracts" => {
                assert_eq!(dependency.to_string(), r#"{ git = "ssh://git@example.org/mesh.git", rev = "0a1b" }"#);
            }
            _ => assert_eq!(*dependency, ours["workspace"]["dependencies"][name]),
        }
    }
}
