//! Projects in which `meshctl` runs the shop or a buggy build of it, and the committed captures.
#![expect(clippy::unwrap_used, reason = "a step of a test that fails is a failed test")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

pub(crate) const SHOP: &str = env!("CARGO_BIN_EXE_shop-under-test");
const OTHER_BUILDS: &str = env!("CARGO_BIN_EXE_service-under-replay");

pub(crate) fn checkout(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

/// The path of a committed capture.
pub(crate) fn flow(name: &str) -> String {
    checkout(&format!("tests/flows/{name}.jsonl")).to_str().unwrap().to_owned()
}

/// A project in a temporary folder, whose programs are already built.
pub(crate) struct Project(TempDir);

impl Project {
    pub(crate) fn new(contracts: &str, nats: &str, services: &str) -> Self {
        let (folder, contracts, nats) = (tempfile::tempdir().unwrap(), checkout(contracts), checkout(nats));
        let text = format!("[project]\nname = \"shop\"\ncontracts = {contracts:?}\nnats = {nats:?}\n{services}");
        fs::write(folder.path().join("mesh.toml"), text).unwrap();
        Self(folder)
    }

    pub(crate) fn shop() -> Self {
        Self::with_payments(&of_the_shop("payments"))
    }

    /// The shop with a buggy build of payments. Several of the bugs need an order that `mesh.key_order` rules out.
    pub(crate) fn with_bug(build: &str) -> Self {
        Self::with_payments(&other_build("payments", build)).without_key_order()
    }

    /// The shop with a buggy build of orders.
    pub(crate) fn with_orders(build: &str) -> Self {
        Self::new(
            "events",
            "nats",
            &[other_build("orders", build), of_the_shop("inventory"), of_the_shop("payments")].concat(),
        )
        .without_key_order()
    }

    /// Gives the project a copy of the shop's consumers without `mesh.key_order`, as in a project from before that setting.
    pub(crate) fn without_key_order(self) -> Self {
        ended_with(0, Command::new("cp").arg("-R").arg(checkout("nats")).arg(self.path("nats")));
        let manifest = fs::read_to_string(self.path("mesh.toml")).unwrap();
        self.write("mesh.toml", &manifest.replace(&format!("{:?}", checkout("nats")), "'nats'"));
        for service in ["orders", "payments", "inventory"] {
            let file = format!("nats/consumers/{service}.json");
            let mut consumer: Value = fs::read_to_string(self.path(&file)).unwrap().parse().unwrap();
            consumer["metadata"].as_object_mut().unwrap().remove("mesh.key_order");
            self.write(&file, &consumer.to_string());
        }
        self
    }

    pub(crate) fn with_payments(payments: &str) -> Self {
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
            [demo]
            built_in = "shop"
            "#
        );
        Self::new(
            "events",
            "nats",
            &[of_the_shop("orders"), of_the_shop("inventory"), payments.to_owned(), others].concat(),
        )
    }

    pub(crate) fn loyalty() -> Self {
        Self::new("examples/loyalty/contracts", "examples/loyalty/nats", &other_build("loyalty", "loyalty"))
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.0.path().join(name).to_str().unwrap().to_owned()
    }

    /// Writes a file into the project, and returns its path.
    pub(crate) fn write(&self, name: &str, text: &str) -> String {
        fs::write(self.path(name), text).unwrap();
        self.path(name)
    }

    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_meshctl-under-test"));
        command.current_dir(self.0.path()).args(arguments);
        command
    }

    /// Runs a command that must exit with `code`. Returns its standard output followed by its standard error.
    pub(crate) fn expect(&self, code: i32, arguments: &[&str]) -> String {
        let (out, errors) = ended_with(code, &mut self.command(arguments));
        out + &errors
    }

    pub(crate) fn json(&self, code: i32, arguments: &[&str]) -> Value {
        serde_json::from_str(&ended_with(code, self.command(arguments).arg("--json")).0).unwrap()
    }
}

pub(crate) fn ended_with(code: i32, command: &mut Command) -> (String, String) {
    let output = command.output().unwrap();
    let (out, errors) = (String::from_utf8(output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap());
    assert_eq!(output.status.code(), Some(code), "{command:?}\n{out}{errors}");
    (out, errors)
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

/// One field of each object of a list, as text.
pub(crate) fn each(list: &Value, field: &str) -> Vec<String> {
    list.as_array().unwrap().iter().map(|item| item[field].as_str().unwrap().to_owned()).collect()
}

/// Explores a capture with a build that is wrong in some orders only. Checks the shortest of those.
pub(crate) fn finds(project: &Project, capture: &str, problem: &str, steps: usize) -> Value {
    let found = project.json(1, &["explore", &flow(capture)])["flows"][0].take();
    assert!(found["problems"].as_array().unwrap().contains(&json!(problem)), "{found:#}");
    assert!(found["failed_orders"].as_u64() < found["orders"].as_u64() && found["ended_by"].is_null(), "{found:#}");
    assert_eq!(each(&found["timeline"], "name").len(), steps, "{found:#}");
    found
}
