//! Projects in which `meshctl` runs the shop or a buggy build of it, and the committed captures.

use std::fs;
use std::process::Command;

use rig::{Project, checkout, each};
use serde_json::{Value, json};

pub(crate) const SHOP: &str = env!("CARGO_BIN_EXE_shop-under-test");
const OTHER_BUILDS: &str = env!("CARGO_BIN_EXE_service-under-replay");

/// The path of a committed capture.
pub(crate) fn flow(name: &str) -> String {
    checkout(&format!("tests/flows/{name}.jsonl")).to_str().unwrap().to_owned()
}

/// A project in a temporary folder, whose programs are already built.
pub(crate) fn of_services(contracts: &str, nats: &str, services: &str) -> Project {
    let project = Project::new("shop");
    let contracts = checkout(contracts);
    let nats = checkout(nats);
    let text = format!("[project]\nname = \"shop\"\ncontracts = {contracts:?}\nnats = {nats:?}\n{services}");
    project.write("mesh.toml", &text);
    // Most of these projects run only some of the services, so some checks are skipped.
    project.write("explore.json", r#"{"thorough": false}"#);
    project
}

pub(crate) fn shop() -> Project {
    with_payments(&of_the_shop("payments"))
}

/// The shop with a buggy build of payments. Several of the bugs need an order that `mesh.key_order` rules out.
pub(crate) fn with_bug(build: &str) -> Project {
    without_key_order(with_payments(&other_build("payments", build)))
}

/// The shop with a buggy build of orders.
pub(crate) fn with_orders(build: &str) -> Project {
    let services = &[other_build("orders", build), of_the_shop("inventory"), of_the_shop("payments")].concat();
    without_key_order(of_services("events", "nats", services))
}

/// Gives the project a copy of the shop's consumers that have opted out of `mesh.key_order`.
pub(crate) fn without_key_order(project: Project) -> Project {
    assert!(Command::new("cp").arg("-R").arg(checkout("nats")).arg(project.path("nats")).status().unwrap().success());
    project.replace("mesh.toml", &format!("{:?}", checkout("nats")), "'nats'");
    for service in ["orders", "payments", "inventory"] {
        let file = format!("nats/consumers/{service}.json");
        let mut consumer: Value = project.read(&file).parse().unwrap();
        consumer["metadata"]["mesh.key_order"] = "within_subscriber".into();
        project.write(&file, &consumer.to_string());
    }
    project
}

pub(crate) fn with_payments(payments: &str) -> Project {
    let manifest = fs::read_to_string(checkout("mesh.toml")).unwrap();
    let demo = &manifest[manifest.find("[[demo.requests]]").unwrap()..];
    let others = format!(
        r#"
        [services.notifications]
        command = [{SHOP:?}, "notifications"]
        port = 8084
        database = false
        [services.notifications.env]
        NOTIFICATIONS_FROM = "shop@shop.example"
        NOTIFICATIONS_CUSTOMER_DOMAIN = "customers.example"
        NOTIFICATIONS_FILE_DIR = "{{data}}/mails/"
        {demo}
        "#
    );
    of_services(
        "events",
        "nats",
        &[of_the_shop("orders"), of_the_shop("inventory"), payments.to_owned(), others].concat(),
    )
}

pub(crate) fn loyalty() -> Project {
    of_services("examples/loyalty/contracts", "examples/loyalty/nats", &other_build("loyalty", "loyalty"))
}

fn of_the_shop(name: &str) -> String {
    format!(
        "[services.{name}]\ncommand = [{SHOP:?}, {name:?}]\nmigrate = [{SHOP:?}, {name:?}, \"migrate\"]\nport = 8090\n"
    )
}

fn other_build(name: &str, build: &str) -> String {
    let program = format!("command = [{OTHER_BUILDS:?}]\nmigrate = [{OTHER_BUILDS:?}, \"migrate\"]\nport = 8090");
    format!("[services.{name}]\n{program}\nenv = {{ BUILD = {build:?} }}\n")
}

/// The lines of a capture that are of one kind.
pub(crate) fn lines(file: &str, kind: &str) -> Vec<Value> {
    let all = fs::read_to_string(file).unwrap();
    all.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()).filter(|line| line["kind"] == kind).collect()
}

/// Explores a capture with a build that is wrong in some interleavings only. Checks the shortest of those.
pub(crate) async fn finds(project: &Project, capture: &str, problem: &str, steps: usize) -> Value {
    let found = project.json(1, &["explore", &flow(capture)]).await["flows"][0].take();
    assert!(found["problems"].as_array().unwrap().contains(&json!(problem)), "{found:#}");
    assert!(found["failed_orders"].as_u64() < found["orders"].as_u64() && found["ended_by"].is_null(), "{found:#}");
    assert_eq!(each(&found["timeline"], "name").len(), steps, "{found:#}");
    found
}
