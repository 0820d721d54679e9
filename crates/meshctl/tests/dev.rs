//! Starts, uses, stops and kills a whole mesh from the command line.
#![expect(clippy::unwrap_used, reason = "a step of a test that fails is a failed test")]

mod browser;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::LazyLock;
use std::time::Duration;

use async_nats::{ConnectOptions, jetstream};
use envelope::EventType;
use events::OrderCancelled;
use futures_util::StreamExt;
use meshctl::target::DevRecord;
use rustix::process::Signal;
use serde_json::{Value, json};
use testkit::wait;
use uuid::Uuid;

use browser::{Browser, Entry};

/// The timeout of every wait; only a failing test reaches it.
const PATIENCE: Duration = Duration::from_secs(120);

/// A state directory to run `meshctl` on. Stops the run on drop, also when the test fails.
struct Bench {
    /// Inaccessible to other accounts, like a home directory.
    _parent: tempfile::TempDir,
    state: PathBuf,
}

/// The output of `meshctl demo`, which builds the services. The other tests reuse those binaries.
static DEMONSTRATION: LazyLock<Output> =
    LazyLock::new(|| Command::new(env!("CARGO_BIN_EXE_meshctl")).args(["demo", "--json"]).output().unwrap());

impl Bench {
    fn new() -> Self {
        LazyLock::force(&DEMONSTRATION);
        let parent = tempfile::Builder::new().prefix("meshctl-dev-").tempdir().unwrap();
        Self { state: parent.path().join("state"), _parent: parent }
    }

    fn path(&self) -> &Path {
        &self.state
    }

    fn meshctl(&self, arguments: &[&str]) -> Output {
        let mut command = Command::new(env!("CARGO_BIN_EXE_meshctl"));
        command.args(arguments).arg("--state-dir").arg(self.path()).output().unwrap()
    }

    /// Runs a subcommand, asserts its exit code, and returns its standard output.
    fn expect(&self, code: i32, arguments: &[&str]) -> String {
        let output = self.meshctl(arguments);
        let printed = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "meshctl {}: {printed}", arguments.join(" "));
        String::from_utf8(output.stdout).unwrap()
    }

    fn json(&self, arguments: &[&str]) -> Value {
        let arguments: Vec<&str> = arguments.iter().copied().chain(["--json"]).collect();
        serde_json::from_str(&self.expect(0, &arguments)).unwrap()
    }

    fn record(&self) -> DevRecord {
        serde_json::from_str(&fs::read_to_string(self.path().join("dev.json")).unwrap()).unwrap()
    }

    /// The command lines of all processes that name the state directory, the services by their environment.
    fn processes(&self) -> Vec<String> {
        let marker = self.path().to_str().unwrap();
        let entries = fs::read_dir("/proc").unwrap().flatten().map(|entry| entry.path());
        let read = |path: &Path, file: &str| {
            String::from_utf8_lossy(&fs::read(path.join(file)).unwrap_or_default()).replace('\0', " ")
        };
        entries
            .filter(|path| read(path, "cmdline").contains(marker) || read(path, "environ").contains(marker))
            .map(|path| read(&path, "cmdline"))
            .collect()
    }

    async fn nothing_runs(&self) {
        wait::until("no process of the run", PATIENCE, || async {
            let left = self.processes();
            if left.is_empty() { Ok(()) } else { Err(left.join("; ")) }
        })
        .await
        .unwrap();
    }
}

impl Drop for Bench {
    fn drop(&mut self) {
        let _ = self.meshctl(&["dev", "stop"]);
        // Under root, PostgreSQL's data is linked from a directory that its own account can access.
        if let Ok(elsewhere) = fs::read_link(self.path().join("postgres")) {
            let _ = fs::remove_dir_all(elsewhere);
        }
    }
}

fn kill9(pid: u32) {
    signal(pid, Signal::KILL);
}

fn signal(pid: u32, signal: Signal) {
    let pid = rustix::process::Pid::from_raw(pid.try_into().unwrap()).unwrap();
    rustix::process::kill_process(pid, signal).unwrap();
}

/// Reads events with a plain NATS client and only the contents of `dev.json`.
async fn a_plain_client_reads_the_events(record: &DevRecord, order_id: &str) {
    let options = ConnectOptions::with_credentials_file(&record.nats.operator_creds).await.unwrap();
    let jetstream = jetstream::new(options.connect(&record.nats.url).await.unwrap());
    let consumer =
        jetstream::consumer::pull::Config { filter_subject: "evt.orders.>".to_owned(), ..Default::default() };
    let consumer = jetstream.create_consumer_on_stream(consumer, "EVT").await.unwrap();
    let message = consumer.fetch().max_messages(1).messages().await.unwrap().next().await.unwrap().unwrap();
    message.ack().await.unwrap();
    assert_eq!(message.headers.as_ref().unwrap().get("ce-correlationid").unwrap().as_str(), order_id);
}

/// A suspended service is reported as the cause, by both `flows show` and `flows stuck`.
async fn a_stuck_flow_names_the_suspended_service(bench: &Bench) {
    let inventory = bench.record().services["inventory"][0].pid;
    signal(inventory, Signal::STOP);
    let order = bench.json(&["order"]);
    let order_id = order["order_id"].as_str().unwrap();
    let (stuck, exit_code) = wait::until("the cause", PATIENCE, || async {
        let output = bench.meshctl(&["flows", "stuck", "--open", "--json"]);
        let printed: Value = serde_json::from_slice(&output.stdout).unwrap();
        let down = |group: &&Value| group["service"] == "inventory" && group["cause"] == "subscriber_down";
        let found = printed["groups"].as_array().unwrap().iter().find(down).cloned();
        found.map(|found| (found, output.status.code())).ok_or_else(|| printed.to_string())
    })
    .await
    .unwrap();
    assert_eq!(stuck["flow_ids"][0], order_id, "{stuck}");
    // The report names the missing event and the responsible service.
    assert_eq!((&stuck["service"], &stuck["expect"][0]), (&"inventory".into(), &"inventory.inventory_reserved".into()));
    assert_eq!(exit_code, Some(1));
    let flow = bench.json(&["flows", "show", order_id]);
    assert_eq!((&flow["state"], &flow["why"][0]["cause"]), (&"running".into(), &"subscriber_down".into()), "{flow}");
    signal(inventory, Signal::CONT);
    wait::until("the end of the flow", PATIENCE, || async {
        let flow = bench.json(&["flows", "show", order_id]);
        if flow["state"] == "completed" && flow["why"] == Value::Array(Vec::new()) {
            Ok(())
        } else {
            Err(flow.to_string())
        }
    })
    .await
    .unwrap();
}

/// `doctor --probe` sends an event from each publisher's outbox to a reader, outside any flow.
fn doctor_probes_every_route(bench: &Bench) {
    let passive = bench.json(&["doctor"]);
    let found = bench.json(&["doctor", "--probe"]);
    let routes = |found: &Value| -> Vec<(String, String)> {
        let checks = found["checks"].as_array().unwrap().iter();
        let text = |check: &Value, member: &str| check[member].as_str().unwrap().to_owned();
        let checks = checks.map(|check| (text(check, "name"), text(check, "state")));
        checks.filter(|(name, _)| name.starts_with("route from ")).collect()
    };
    let proven = ["inventory", "orders", "payments"].map(|service| (format!("route from {service}"), "ok".to_owned()));
    assert_eq!(routes(&found), proven, "{found}");
    assert_eq!(routes(&passive), [], "no probes without --probe");
}

#[tokio::test]
async fn a_detached_run_serves_orders_survives_a_crash_and_stops_cleanly() {
    let bench = Bench::new();
    bench.expect(0, &["dev", "--detach", "--no-build"]);
    let record = bench.record();
    assert_eq!(record.services.keys().collect::<Vec<_>>(), ["inventory", "notifications", "orders", "payments"]);
    let database = sqlx::PgPool::connect(record.services["orders"][0].database_url.as_ref().unwrap()).await.unwrap();
    sqlx::raw_sql("create database shadow_of_an_orm").execute(&database).await.unwrap();
    database.close().await;

    let order = bench.json(&["order", "--wait"]);
    assert_eq!(order["status"], "confirmed");
    let order_id = order["order_id"].as_str().unwrap();
    // `--wait` reads the order's row, which is committed before the relay publishes its event.
    wait::until("OrderConfirmed in the stream", PATIENCE, || async {
        let timeline = bench.expect(0, &["flows", "show", order_id]);
        if timeline.contains("finished with OrderConfirmed") { Ok(()) } else { Err(timeline) }
    })
    .await
    .unwrap();
    a_plain_client_reads_the_events(&record, order_id).await;
    let flow = bench.json(&["flows", "show", order_id]);
    assert_eq!(flow["facts"].as_array().unwrap().len(), 4, "{flow}");
    bench.expect(1, &["flows", "show", "0198c2f0-0000-7000-8000-000000000001"]);
    bench.expect(1, &["order", "--sku", "poster", "--wait"]);
    bench.expect(0, &["streams", "diff"]);
    bench.expect(0, &["outbox", "status"]);
    doctor_probes_every_route(&bench);
    bench.expect(2, &["dev"]);

    let printed = bench.json(&["flows", "list", "--since", "10m"]);
    let states: Vec<&str> =
        printed["flows"].as_array().unwrap().iter().map(|flow| flow["state"].as_str().unwrap()).collect();
    assert_eq!(states, ["cancelled", "completed"], "newest first: {printed}");
    let one =
        bench.json(&["flows", "list", "--state", "completed", "--type", "OrderConfirmed", "--service", "inventory"]);
    assert_eq!(one["flows"][0]["flow_id"], order_id);
    let page = bench.json(&["flows", "list", "--limit", "1"]);
    let next = page["next"].to_string();
    assert_eq!(bench.json(&["flows", "list", "--limit", "1", "--before", &next])["flows"][0]["flow_id"], order_id);
    bench.expect(0, &["flows", "stuck"]);
    let load = bench.json(&[
        "load",
        "--count",
        "12",
        "--rate",
        "20",
        "--customers",
        "3",
        "--mix",
        "confirmed=3,declined=1,out_of_stock=1,cancelled=1",
    ]);
    assert_eq!((&load["sent"], &load["unfinished"], &load["refused"]), (&12.into(), &0.into(), &0.into()), "{load}");
    assert!(load["latency"]["p99_ms"].as_i64().unwrap() > 0);
    bench.expect(2, &["load", "--rate", "0"]);

    a_stuck_flow_names_the_suspended_service(&bench).await;

    let before = record.services["payments"][0].pid;
    kill9(before);
    wait::until("another process of payments", PATIENCE, || async {
        let now = bench.record().services["payments"][0].pid;
        if now == before { Err("the same") } else { Ok(()) }
    })
    .await
    .unwrap();
    bench.expect(0, &["order", "--wait"]);

    bench.expect(0, &["dev", "stop"]);
    assert_eq!(bench.processes(), [""; 0]);
    assert!(!bench.path().join("dev.json").exists());
    bench.expect(3, &["flows", "show", order_id]);

    // The data survives a restart.
    bench.expect(0, &["dev", "--detach", "--no-build", "--replicas", "2"]);
    assert_eq!(bench.record().services["orders"].len(), 2);
    assert_eq!(bench.json(&["flows", "show", order_id])["facts"], flow["facts"]);
    bench.expect(0, &["dev", "stop"]);
    bench.nothing_runs().await;
}

#[tokio::test]
async fn a_killed_run_leaves_no_process_and_can_be_started_again() {
    let bench = Bench::new();
    bench.expect(0, &["dev", "--detach", "--no-build", "--empty"]);
    assert!(bench.processes().len() >= 5, "{:?}", bench.processes());
    kill9(bench.record().pid);
    bench.nothing_runs().await;
    bench.expect(3, &["outbox", "status"]);
    a_run_installs_a_teams_declarations_with_the_platforms(&bench);
    bench.expect(0, &["dev", "stop"]);
}

/// A team that tries out its service in the run finds its consumer and its user's credentials there.
fn a_run_installs_a_teams_declarations_with_the_platforms(bench: &Bench) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let [platform, team] = ["nats", "examples/loyalty/nats"].map(|part| root.join(part).to_str().unwrap().to_owned());
    let folders: [&str; 4] = ["--dir", &platform, "--dir", &team];
    bench.expect(0, &[&["dev", "--detach", "--no-build", "--empty"][..], &folders].concat());
    bench.expect(0, &[&["streams", "diff"][..], &folders].concat());
    let creds = bench.record().nats.operator_creds.with_file_name("loyalty.creds");
    assert!(creds.is_file(), "there is no {}", creds.display());
}

#[tokio::test]
async fn the_four_demo_orders_end_as_expected() {
    let printed = String::from_utf8_lossy(&DEMONSTRATION.stderr);
    assert!(DEMONSTRATION.status.success(), "{printed}");
    let report: Value = serde_json::from_slice(&DEMONSTRATION.stdout).unwrap();
    let orders = report["orders"].as_array().unwrap();
    let titles: Vec<&str> = orders.iter().map(|order| order["title"].as_str().unwrap()).collect();
    assert_eq!(titles, ["confirmed", "declined", "out of stock and refunded", "cancelled in flight"]);
    let cancelled = orders[3]["timeline"]["facts"].as_array().unwrap();
    assert!(cancelled.iter().any(|event| event["type"] == "payments.refund_issued.v1"));
}

/// Publishes `OrderCancelled` for an order that was never placed, as the orders service would.
async fn publish_cancelled(record: &DevRecord, order_id: Uuid, id: Uuid, body: Value) {
    browser::publish(record, &EventType::of::<OrderCancelled>(), &order_id.to_string(), id, &body).await;
}

#[tokio::test]
async fn an_operator_follows_and_repairs_flows_in_a_browser() {
    let bench = Bench::new();
    bench.expect(0, &["dev", "--detach", "--no-build"]);
    let checkout = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let browser = Browser { project: "shop", folder: &checkout, state: bench.path(), environment: Vec::new() };
    browser.test(&["empty.spec"], &Value::Null).await;
    let price = json!({ "minor": 1999, "currency": "EUR", "scale": 2 });
    let lines = json!([{ "sku": "mug", "quantity": 1, "unit_price": price }]);
    let entry = Entry {
        event_type: "orders.order_created.v1",
        body: json!({ "order_id": Uuid::from_u128(0x0d), "customer_id": Uuid::from_u128(0x0c), "total": price, "lines": lines }),
        key_field: "order_id",
        spoiled_field: "lines",
        reader: "payments",
    };
    browser.test(&["flows.spec", "outages.spec"], &browser.seed(&entry).await).await;
}

#[tokio::test]
async fn dead_letters_are_listed_redriven_and_discarded_from_the_cli() {
    let bench = Bench::new();
    let run = bench.json(&["dev", "--detach", "--no-build", "--empty", "--without", "observer"]);
    assert!(run["observer"].is_null() && run["services"]["orders"].is_array(), "{run}");
    let nothing = json!({ "letters": [], "more": [], "silent": [], "refused": {}, "jetstream_away": false });
    assert_eq!(bench.json(&["dead", "list"]), nothing);
    let order_id = Uuid::from_u128(0x0d);
    let body = |reason: Value| json!({ "order_id": order_id, "reason": reason });
    publish_cancelled(&bench.record(), order_id, Uuid::from_u128(1), body(json!(7))).await;
    publish_cancelled(&bench.record(), order_id, Uuid::from_u128(2), body(json!("customer"))).await;
    let kept = wait::until("dead letters", PATIENCE, || async {
        let page = bench.meshctl(&["dead", "list", "--service", "payments", "--json"]);
        let page: Value = serde_json::from_slice(&page.stdout).unwrap_or_default();
        match page["letters"].as_array().map(Vec::as_slice) {
            Some([behind, head]) => Ok([behind.clone(), head.clone()]),
            _ => Err(page),
        }
    });
    let [behind, head] = kept.await.unwrap();
    assert_eq!((&head["reason"], &behind["reason"]), (&json!("bad_body"), &json!("behind")));
    let name = format!("payments/{}", head["id"]);
    assert!(bench.expect(1, &["dead", "list"]).contains(&name));
    let shown = bench.json(&["dead", "show", &name]);
    assert_eq!((&shown["payload_text"], &shown["behind_count"]), (&json!(body(json!(7)).to_string()), &json!(1)));

    every_documented_command_runs(&bench, &name);

    // Usage errors: no terminal and no `--yes`, then no selection.
    bench.expect(2, &["dead", "redrive", &name]);
    bench.expect(2, &["dead", "redrive", "--yes"]);
    let would = bench.json(&["dead", "redrive", &name, "--dry-run"]);
    assert_eq!((&would[0]["eligible"], &would[0]["included"]), (&json!(2), &json!(1)));
    // The redrive fails, because no running build can decode the body.
    let again = bench.meshctl(&["dead", "redrive", &name, "--yes", "--because", "try", "--who", "kim", "--json"]);
    let stderr = String::from_utf8(again.stderr).unwrap();
    assert_eq!(again.status.code(), Some(1), "{stderr}");
    let again: Value = serde_json::from_slice(&again.stdout).unwrap();
    assert_eq!(again[0]["outcomes"], json!({ "failed": 1, "waits": 1 }), "{again}");
    let operation = again[0]["operation_id"].as_str().unwrap();
    // The operation id is printed before the reply, which may be lost.
    assert!(stderr.contains(&format!("asking payments for operation {operation}")), "{stderr}");
    assert_eq!(bench.json(&["dead", "operations", "payments"])[0]["requested_by"], "kim");
    bench.expect(1, &["dead", "operation", "payments", operation]);

    bench.expect(2, &["dead", "discard", &name, "--yes"]);
    bench.expect(0, &["dead", "discard", &name, "--yes", "--because", "nobody placed it"]);
    // The delivery that was parked behind it is handled automatically.
    wait::until("no dead letters", PATIENCE, || async {
        let listed = bench.meshctl(&["dead", "list", "--service", "payments"]);
        if listed.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&listed.stdout).into_owned()) }
    })
    .await
    .unwrap();
    let discarded = bench.json(&["dead", "list", "--service", "payments", "--state", "discarded"]);
    assert_eq!(discarded["letters"][0]["discard_reason"], "nobody placed it");
    bench.expect(1, &["outbox", "why", "--key", "nobody-knows-it"]);
    bench.expect(2, &["outbox", "why"]);
    bench.expect(0, &["outbox", "retry", "--all", "--yes"]);
    bench.expect(0, &["dev", "stop"]);
}

/// Runs every `meshctl` command in the operator docs against a mesh; each must exit with 0 or 1.
fn every_documented_command_runs(bench: &Bench, letter: &str) {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
    let mut pages: Vec<PathBuf> = ["install.md", "operate.md", "security.md"].map(|page| docs.join(page)).into();
    pages.extend(fs::read_dir(docs.join("runbooks")).unwrap().map(|page| page.unwrap().path()));
    let mut answered = 0;
    for page in pages {
        let commands = charts::commands(&fs::read_to_string(&page).unwrap());
        // `secrets` needs no mesh, and has its own tests.
        for mut command in commands.into_iter().filter(|command| command[0] == "meshctl" && command[1] != "secrets") {
            if let Some(flag) = command.iter().position(|word| word == "--output") {
                command[flag + 1] = bench.path().join(&command[flag + 1]).to_str().unwrap().to_owned();
            }
            match command.get(2).map(String::as_str) {
                Some("keys") => command[3] = bench.path().join(&command[3]).to_str().unwrap().to_owned(),
                // The folder that a chart installs corresponds to `nats/` in the checkout.
                Some("--dir") => command[3] = docs.join("../nats").to_str().unwrap().to_owned(),
                // There is no terminal for the confirmation prompt.
                Some("redrive" | "discard" | "retry") => command.push("--dry-run".to_owned()),
                _ => {}
            }
            let known = |word: &String| if word == "payments/17" { letter.to_owned() } else { word.clone() };
            let arguments: Vec<String> = command[1..].iter().map(known).collect();
            let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
            let output = bench.meshctl(&arguments);
            let printed = String::from_utf8_lossy(&output.stderr);
            let (page, command) = (page.display(), command.join(" "));
            assert!(matches!(output.status.code(), Some(0 | 1)), "{page}: {command}: {printed}");
            answered += 1;
        }
    }
    assert!(answered > 25, "{answered}");
}

#[tokio::test]
async fn commands_report_when_no_dev_run_exists() {
    let bench = Bench::new();
    bench.expect(0, &["dev", "stop"]);
    bench.expect(3, &["streams", "plan"]);
    bench.expect(2, &["flows", "show"]);
    bench.expect(3, &["flows", "show", "BK-1"]);
}
