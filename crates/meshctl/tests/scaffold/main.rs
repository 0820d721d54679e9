//! Walks through a team's first hour outside the checkout: `init`, `demo`, `new`, `cargo test`, `dev`, and a second repository.
#![expect(clippy::unwrap_used, reason = "a step of a test that fails is a failed test")]

mod connections;
mod existing;
mod languages;
mod production;
mod tutorial;

use std::collections::BTreeSet;
use std::fs;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::Command;

use rig::browser::{Browser, Entry};
use rig::{Dev, Project, checkout};
use serde_json::{Value, json};

const MESHCTL: &str = env!("CARGO_BIN_EXE_meshctl");

/// A project that `init` made. Its commands are checked for the compiler's warnings.
struct Generated(Project);

impl Deref for Generated {
    type Target = Project;

    fn deref(&self) -> &Project {
        &self.0
    }
}

impl Generated {
    fn init(parent: &Path, name: &str, flags: &str) -> Self {
        let mut init = Command::new(MESHCTL);
        let output = init.args(["init", name]).args(flags.split_whitespace()).arg("--mesh").arg(checkout(""));
        let output = output.current_dir(parent).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let project = Project::at(parent.join(name))
            .env("CARGO_BUILD_BUILD_DIR", Path::new(env!("CARGO_TARGET_TMPDIR")).parent().unwrap())
            .env("CARGO_TARGET_DIR", parent.join(name).join("target"))
            .env("CARGO_NET_OFFLINE", "true")
            .env("MESHCTL", MESHCTL);
        let project = Self(project);
        if project.root.join("Cargo.toml").exists() {
            project.check_dependencies();
            project.share_dependencies();
        }
        project
    }

    /// Checks the number of dependencies, and that profile overrides name no other package, since Cargo warns then. The build
    /// cannot show this, because `share_dependencies` adds packages.
    fn check_dependencies(&self) {
        // Cargo drops the unused packages from the lock file, and the next step needs their versions.
        let lock = self.read("Cargo.lock");
        let tree = self.run(0, "cargo tree --workspace --prefix none");
        let built = self.run(0, "cargo tree --workspace --prefix none --edges normal,build");
        self.write("Cargo.lock", &lock);
        let is_dependency = |line: &&str| !line.is_empty() && !line.contains("/services/");
        let packages: BTreeSet<_> = built.lines().filter(is_dependency).map(|line| line.split(" (").next()).collect();
        assert!(packages.len() < 271, "a service compiles itself and {} other packages", packages.len());
        let manifest: toml::Table = self.read("Cargo.toml").parse().unwrap();
        for package in manifest["profile"]["dev"]["package"].as_table().unwrap().keys().filter(|name| *name != "*") {
            assert!(tree.contains(&format!("\n{package} v")), "the project does not depend on {package}");
        }
    }

    /// Lets the project reuse this workspace's compiled dependencies. Cargo does so only with identical features, which are the
    /// union over a workspace. So this adds an empty member with all of our dependencies, and only the mesh and the project are
    /// compiled. The generated packages are unchanged, so a missing dependency still fails the build.
    fn share_dependencies(&self) {
        let ours: toml::Table = fs::read_to_string(checkout("Cargo.toml")).unwrap().parse().unwrap();
        let mut manifest = "[package]\nname = \"same-features\"\nedition.workspace = true\n".to_owned();
        manifest.push_str("[lints.cargo]\nunused_dependencies = \"allow\"\n");
        manifest.push_str("[lib]\npath = \"lib.rs\"\ntest = false\ndoctest = false\n[dependencies]\n");
        for (name, dependency) in ours["workspace"]["dependencies"].as_table().unwrap() {
            if dependency.get("path").is_none() {
                manifest.push_str(&format!("{name} = {dependency}\n"));
            }
        }
        manifest.push_str(&format!("sagamesh-shared-features.path = {:?}\n", checkout("crates/shared-features")));
        manifest.push_str("sagamesh = { workspace = true, features = [\"testing\"] }\n");
        self.write("services/same-features/Cargo.toml", &manifest);
        self.write("services/same-features/lib.rs", "//! No code.\n");
    }

    fn replace_first(&self, path: &str, old: &str, new: &str) {
        let text = self.read(path);
        assert!(text.contains(old), "{path} has no `{old}`:\n{text}");
        self.write(path, &text.replacen(old, new, 1));
    }

    /// Starts `meshctl dev` on the programs that are built already.
    fn start(&self, state: PathBuf) -> Dev {
        let dev = Dev::in_directory(self, state);
        self.run(0, &format!("meshctl dev --detach --no-build --state-dir {}", dev.state.display()));
        dev
    }

    fn run(&self, code: i32, line: &str) -> String {
        let mut words = line.split_whitespace();
        let program = if words.next() == Some("cargo") { env!("CARGO") } else { MESHCTL };
        expect_exit(code, self.command(program).args(words))
    }

    fn command(&self, program: &str) -> Command {
        let mut command = self.0.command(program).into_std();
        // Build scripts would see this package's variables as a change, and rebuild.
        for (name, _) in
            std::env::vars().filter(|(name, _)| name.starts_with("CARGO_PKG") || name.starts_with("CARGO_MANIFEST"))
        {
            command.env_remove(name);
        }
        command
    }
}

/// Runs a command and asserts its exit code. Returns standard output, plus standard error for a failure.
fn expect_exit(code: i32, command: &mut Command) -> String {
    let output = command.output().unwrap();
    let line = format!("{:?}", command.get_args().collect::<Vec<_>>());
    let printed = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{line}:\n{printed}\n{stderr}");
    let warnings = [
        "warning: unused",
        "warning: profile",
        "warning: `sagamesh",
        "warning: `travel-",
        "warning: `billing-",
        "warning: `holiday-",
    ];
    assert!(!warnings.iter().any(|warning| stderr.contains(warning)), "{line}:\n{stderr}");
    if code == 0 { printed.into_owned() } else { format!("{printed}{stderr}") }
}

/// Requests a trip, and waits until its flow has `event`. Returns the trip's id.
async fn trip(dev: &Dev, flight: &str, event: &str) -> String {
    let trip = dev.post("trips", "/trips", json!({ "traveller": "Ada", "flight": flight, "seats": 1 })).await;
    let id = trip["trip_id"].as_str().unwrap();
    // With its major version, the name matches an event that occurred, not one that is still expected.
    dev.until(&format!("flows show {id} --json"), |shown| shown.out.contains(&format!("{event}.v1"))).await;
    id.to_owned()
}

#[tokio::test]
async fn a_new_project_runs_grows_and_is_joined_by_a_second_one() {
    let parent = tempfile::tempdir().unwrap();
    let travel = Generated::init(parent.path(), "travel", "");
    if std::env::var_os("BLESS").is_some() {
        record(&travel, parent.path()).await;
    }
    the_example_works_unchanged(&travel);
    grow(&travel);

    let dev = travel.start(parent.path().join("state"));
    a_new_subscriber_receives_events(&dev).await;
    the_observer_shows_it_in_a_browser(&dev).await;
    a_second_repository_subscribes(parent.path(), &travel, &dev);
    drop(dev);

    errors_name_their_source_position(&travel);
}

/// With `BLESS=1`, regenerates two templates by running the example: its services' `describe` output, and a captured flow.
async fn record(travel: &Generated, parent: &Path) {
    let templates = checkout("crates/scaffold/templates/travel");
    // `init` wrote these from the descriptions that are being replaced.
    for generated in ["contracts", "nats", "helm"] {
        fs::remove_dir_all(travel.root.join(generated)).unwrap();
    }
    travel.run(0, "meshctl sync");
    let describe = |service: &str| -> Value {
        let output = Command::new(travel.root.join("target/debug").join(service)).arg("describe").output().unwrap();
        serde_json::from_slice(&output.stdout).unwrap()
    };
    let described = json!([describe("flights"), describe("hotels"), describe("trips")]);
    fs::write(templates.join("described.json"), format!("{described:#}\n")).unwrap();

    let dev = travel.start(parent.join("recorded"));
    let trip = trip(&dev, "XY200", "hotels.hotel_released").await;
    travel.run(0, &format!("meshctl capture {trip} --output captured.jsonl --state-dir {}", dev.state.display()));
    fs::create_dir_all(templates.join("flows")).unwrap();
    fs::write(templates.join("flows/sold_out.jsonl"), travel.read("captured.jsonl")).unwrap();
}

fn the_example_works_unchanged(travel: &Generated) {
    let demo: Value = serde_json::from_str(&travel.run(0, "meshctl demo --json")).unwrap();
    let states: Vec<&Value> =
        demo["requests"].as_array().unwrap().iter().map(|sent| &sent["timeline"]["state"]).collect();
    assert_eq!(states, ["completed", "cancelled"]);
    // `init` builds nothing: it uses `templates/travel/described.json`, the recorded `describe` output of its services.
    travel.run(0, "meshctl check --no-build");
    let explored = travel.run(0, "meshctl explore --races --no-build");
    assert_eq!(explored.matches("which is all; failed: 0;").count(), 3, "{explored}");
}

/// A second major version with an upcast, which needs `serde_json`.
const UPCAST: &str = r#"
/// A trip has another date.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "trips", key = trip_id, major = 2, upcast(from = 1, with = upcast))]
pub struct TripMoved {
    /// The trip.
    pub trip_id: Uuid,
}

fn upcast(body: serde_json::Value) -> Result<serde_json::Value, String> {
    Ok(body)
}
"#;

/// One declared step. The browser tests wait for it to be late.
const FLOW: &str = r#"
pub fn trip() -> sagamesh_contracts::Flow {
    let step = sagamesh_contracts::Step::after::<TripRequested>().expect::<FlightBooked>().or::<FlightRefused>();
    sagamesh_contracts::Flow::new::<TripRequested>("trip")
        .step(step.within(std::time::Duration::from_secs(10)))
        .ends_with::<TripConfirmed>()
        .ends_with::<TripCancelled>()
}
"#;

/// Adds one of everything that `new` generates, a GET route, an upcast and a step.
/// `issue-ticket` publishes the new event.
fn grow(travel: &Generated) {
    travel.run(0, "meshctl new service mailer --no-database --no-sync");
    travel.run(0, "meshctl new subscriber send-apology --service mailer --on trips.trip_cancelled --no-sync");
    travel.run(0, "meshctl new event TicketIssued --service trips --no-sync");
    travel.run(0, "meshctl new subscriber issue-ticket --service trips --on FlightBooked --no-sync");
    let events = "--on TripRequested --join FlightBooked,HotelBooked --cancel-on FlightRefused";
    travel.run(0, &format!("meshctl new saga voucher --service hotels {events} --no-sync"));
    travel.run(0, "cargo fmt --check");

    fs::write(travel.root.join("events/src/lib.rs"), travel.read("events/src/lib.rs") + UPCAST + FLOW).unwrap();
    let route = r#".routes(axum::Router::new().route("/seats", axum::routing::get(async || "2")))"#;
    travel.replace_first("services/trips/src/main.rs", ".post(", &format!("{route}.flow(events::trip()).post("));

    let handler = "services/trips/src/issue_ticket.rs";
    travel.replace_first(handler, "publishes![]", "publishes![events::TicketIssued]");
    let publish = "tx.publish(&events::TicketIssued { trip_id: received.event.trip_id })?;\nOk(Handled::Effect)";
    travel.replace_first(handler, "Ok(Handled::Effect)", publish);
    assert!(travel.run(1, "meshctl check --only generated").contains("differs contracts/catalogue/trips.json"));
    travel.run(0, "meshctl sync --no-build");
    // The check passes although the new event has no subscriber.
    travel.run(0, "meshctl check --only contracts");
    // With the second saga and its deadline, the whole search takes over a minute.
    travel.replace_first("services/trips/src/tests.rs", "explore(&[", r#"explore(&["--budget", "100", "#);
    let tests = travel.run(0, "cargo test");
    for test in [
        "issue_ticket::tests::it_conforms",
        "it_completes_in_every_order",
        "book_flight_conforms",
        "the_captured_flow_replays",
        "every_order_of_a_trip_ends_well",
    ] {
        assert!(tests.contains(&format!("{test} ... ok")), "{tests}");
    }
}

async fn a_new_subscriber_receives_events(dev: &Dev) {
    trip(dev, "XY100", "trips.ticket_issued").await;
    trip(dev, "XY100", "hotels.voucher_completed").await;
}

async fn the_observer_shows_it_in_a_browser(dev: &Dev) {
    let browser = Browser { project: "travel", dev };
    let entry = Entry {
        event_type: "trips.trip_requested.v1",
        body: json!({ "trip_id": uuid::Uuid::from_u128(0x0d), "traveller": "Ada", "flight": "XY100", "seats": 1 }),
        key_field: "trip_id",
        spoiled_field: "seats",
        reader: "flights",
    };
    browser.test(&["flows.spec", "--grep-invert", "@shop"], &browser.seed(&entry).await).await;
}

fn a_second_repository_subscribes(parent: &Path, travel: &Generated, dev: &Dev) {
    let billing = Generated::init(parent, "billing", "--service invoices");
    // Cargo does not warn of the dependencies that an empty service has yet to use.
    billing.run(0, "cargo build");
    // The name of this event is also that of a type which every subscriber imports.
    billing.run(0, "meshctl new subscriber NoteMail --service Invoices --on mail.received --key id --no-sync");
    billing.run(0, "meshctl new subscriber open-invoice --service invoices --on trips.trip_requested --from ../travel");
    assert!(billing.run(0, "cargo test").contains("open_invoice::tests::it_conforms ... ok"));
    let need: Value =
        serde_json::from_str(&billing.read("contracts/needs/invoices/trips.trip_requested.v1.schema.json")).unwrap();
    assert_eq!(need["required"], json!(["flight", "seats", "traveller", "trip_id"]));

    let diff = format!("meshctl streams diff --state-dir {}", dev.state.display());
    assert!(billing.run(1, &diff).contains("invoices"));
    let apply = format!("meshctl streams apply --state-dir {}", dev.state.display());
    assert!(billing.run(1, &apply).contains("Say where it starts"));
    billing.replace_first("nats/consumers/invoices.json", "{", r#"{ "deliver_policy": "all","#);
    billing.run(0, &apply);
    billing.run(0, &diff);
    travel.run(0, &diff);
}

fn errors_name_their_source_position(travel: &Generated) {
    let events = "events/src/lib.rs";
    let (line, text) =
        travel.read(events).lines().map(str::to_owned).enumerate().find(|(_, text)| text.contains("failure)")).unwrap();
    travel.replace_first(events, "failure)", "failur)");
    let refused = travel.run(1, "meshctl sync");
    let place = format!("{events}:{}:{}", line + 1, text.find("failure").unwrap() + 1);
    assert!(refused.contains("did you mean `failure`?") && refused.contains(&place), "{refused}");
}
